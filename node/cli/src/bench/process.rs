//! Reads the CPU time and memory of local processes from `/proc`.

/// Linux reports times in hundredths of a second (`USER_HZ`), regardless of its tick rate.
const TICKS: f64 = 100.0;

/// The total resource usage of some processes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Usage {
    /// User and system time of all threads since startup.
    pub(super) cpu_seconds: f64,
    /// The current resident memory.
    pub(super) memory_bytes: u64,
}

impl Usage {
    /// Sums the usage of these processes. Fails if any cannot be read.
    pub(super) fn of(ids: &[u32]) -> Result<Usage, String> {
        let mut sum = Usage::default();
        for id in ids {
            let read = |file: &str| {
                let path = format!("/proc/{id}/{file}");
                let bytes = std::fs::read(&path).map_err(|error| format!("{path}: {error}"))?;
                Ok::<_, String>(String::from_utf8_lossy(&bytes).into_owned())
            };
            let usage = parse(&read("stat")?, &read("status")?);
            let usage = usage.ok_or_else(|| format!("process {id} has exited or is a kernel thread"))?;
            sum.cpu_seconds += usage.cpu_seconds;
            sum.memory_bytes += usage.memory_bytes;
        }
        Ok(sum)
    }
}

/// See proc_pid_stat(5) and proc_pid_status(5).
fn parse(stat: &str, status: &str) -> Option<Usage> {
    // The command name is in parentheses and may contain any character.
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).map(str::parse::<f64>);
    let ticks = times.next()?.ok()? + times.next()?.ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = resident.split_whitespace().next()?.parse().ok()?;
    Some(Usage { cpu_seconds: ticks / TICKS, memory_bytes: kib.checked_mul(1024)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_whatever_the_program_is_called() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 90 0 0 0 150 50 9 9 20 0 4 0 1";
        let usage = parse(stat, "Name:\ta\nVmHWM:\t 9 kB\nVmRSS:\t 8 kB\n");
        assert_eq!(usage, Some(Usage { cpu_seconds: 2.0, memory_bytes: 8192 }));
        assert_eq!(parse(stat, "Name:\ta\nState:\tZ (zombie)\n"), None);
    }
}
