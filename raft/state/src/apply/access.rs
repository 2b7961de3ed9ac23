//! Commands for robot accounts, token revocation and the delivery progress of event sinks.

use std::collections::BTreeSet;

use trow_raft_types::command::KeptAccess;
use trow_raft_types::limits::{EVENT_SINKS_MAX, EVENTS_ASIDE_MAX};
use trow_raft_types::{Rejection, Robot};

use super::{Context, Effect};
use crate::journal::{Change, RobotAction};
use crate::key::{self, Table, meta};
use crate::limits::ROBOTS_MAX;
use crate::row::RobotRow;
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};

/// Applies `PutRobot`.
pub(super) fn put_robot(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    name: &str,
    base: u64,
    robot: &Robot,
) -> Effect {
    let old = writer.row::<RobotRow>(Table::Robot, name.as_bytes())?;
    let current = old.as_ref().map_or(0, |row| row.revision);
    if current != base {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    if current == 0 {
        let count = writer.number(Table::Meta, meta::ROBOTS)?;
        if count >= ROBOTS_MAX {
            return Ok(Err(Rejection::TooMany { limit: ROBOTS_MAX }));
        }
        writer.set_number(Table::Meta, meta::ROBOTS, count + 1)?;
    }
    writer.put_row(Table::Robot, name.as_bytes(), &RobotRow { revision: cx.index, robot: robot.clone() })?;
    let action = match old.map(|row| row.robot.secret) {
        None => RobotAction::Created,
        Some(old) if old.hash != robot.secret.hash => RobotAction::Rotated,
        Some(old) if robot.secret.is_disabled() && !old.is_disabled() => RobotAction::Disabled,
        Some(_) => RobotAction::Updated,
    };
    writer.entry_changes.other(Change::Robot(name.to_owned(), action, Some(robot.groups.clone())));
    Ok(Ok(cx.index))
}

/// Applies `RemoveRobot`.
pub(super) fn remove_robot(writer: &mut Writer<'_>, cx: &Context<'_>, name: &str) -> Effect {
    if !writer.remove(Table::Robot, name.as_bytes())? {
        return Ok(Err(Rejection::NotFound));
    }
    let count = writer.number(Table::Meta, meta::ROBOTS)?;
    writer.set_number(Table::Meta, meta::ROBOTS, count.saturating_sub(1))?;
    Ok(Ok(cx.index))
}

/// Stores the permissions that a cluster had before its upgrade to safe defaults.
pub(super) fn keep(writer: &mut Writer<'_>, cx: &Context<'_>, kept: &KeptAccess) -> Result<(), StateError> {
    // With the base 0, an existing policy is not replaced.
    if super::document::set(writer, cx, PolicyKind::Access, Some(0), &kept.policy)?.is_ok() {
        writer.set_number(Table::Meta, meta::KEPT_ACCESS, cx.index)?;
        writer.entry_changes.other(Change::Document(PolicyKind::Access));
    }
    if kept.has_public_imports {
        writer.set_number(Table::Meta, meta::PUBLIC_IMPORTS_UNTIL, cx.index)?;
    }
    writer.set_number(Table::Meta, meta::SAFE_DEFAULTS_SINCE, cx.now)
}

/// Applies `LogOut`.
pub(super) fn log_out(writer: &mut Writer<'_>, cx: &Context<'_>) -> Effect {
    let count = writer.number(Table::Meta, meta::LOG_OUTS)?;
    writer.set_number(Table::Meta, meta::LOG_OUTS, count.saturating_add(1))?;
    Ok(Ok(cx.index))
}

/// Applies `SetDelivered`.
pub(super) fn set_delivered(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    receivers: &[(String, u64)],
) -> Effect {
    if receivers.len() > EVENT_SINKS_MAX {
        return Ok(Err(Rejection::TooMany { limit: EVENT_SINKS_MAX as u64 }));
    }
    for sink in writer.collect(Table::Delivered, &[], |name, _| String::from_utf8(name.to_vec()).ok())? {
        if receivers.iter().all(|(name, _)| *name != sink) {
            writer.remove_prefix(Table::EventAside, &key::event(&sink, ""))?;
        }
    }
    writer.remove_prefix(Table::Delivered, &[])?;
    for (receiver, index) in receivers {
        writer.set_number(Table::Delivered, receiver.as_bytes(), *index)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `SetEventsAside`.
pub(super) fn set_events_aside(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    sink: &str,
    add: &[(String, String)],
    remove: &[String],
) -> Effect {
    if !writer.has(Table::Delivered, sink.as_bytes())? {
        return Ok(Err(Rejection::NotFound));
    }
    let stored = writer
        .collect(Table::EventAside, &key::event(sink, ""), |id, _| String::from_utf8(id.to_vec()).ok())?;
    let mut after: BTreeSet<&String> = stored.iter().collect();
    for id in remove {
        after.remove(id);
    }
    after.extend(add.iter().map(|(id, _)| id));
    if after.len() > EVENTS_ASIDE_MAX {
        return Ok(Err(Rejection::TooMany { limit: EVENTS_ASIDE_MAX as u64 }));
    }
    for id in remove {
        writer.remove(Table::EventAside, &key::event(sink, id))?;
    }
    for (id, json) in add {
        writer.put(Table::EventAside, &key::event(sink, id), json.as_bytes())?;
    }
    Ok(Ok(cx.index))
}
