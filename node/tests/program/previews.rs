//! Previews of policies, and the messages for common mistakes in files.

use serde_json::Value;

use crate::run::{command, finish};
use crate::team::{ACCESS, Home, Registry};

#[test]
fn a_dry_run_and_a_diff_print_the_warnings_of_set_and_change_nothing() {
    let registry = Registry::start();
    registry.image("team/release/web", "v1.0", "a");
    let ops = registry.logged_in("ops");
    for (policy, text, warning) in [
        ("access", &*ACCESS.replace("[reader]", "[team]"), "write group:team"),
        ("retention", "version: 1\nkeep:\n  - { tags: [v.*] }\n", "v.*"),
        ("policy", "version: 1\nallow:\n  - image: quay.io/**\n  - image: quay.io/**\n", "allow["),
        (
            "replication",
            "version: 1\nrules:\n  base: { mode: copy, from: old, every: 30M, paused: true }\n",
            "months",
        ),
    ] {
        ops.write("new.yaml", text);
        let (before, preview) =
            (ops.json(&format!("{policy} get")), ops.json(&format!("{policy} set new.yaml --dry-run")));
        for line in [format!("{policy} set new.yaml --dry-run"), format!("{policy} diff new.yaml")] {
            let run = ops.run(&line).expect(0);
            assert!(
                run.out.contains('+') && run.err.contains("warning") && run.err.contains(warning),
                "{line}: {}",
                run.err
            );
        }
        ops.run(&format!("{policy} set new.yaml --dry-run --revision 1")).expect(1);
        assert_eq!(ops.json(&format!("{policy} get"))["revision"], before["revision"], "{policy}");
        assert_eq!(ops.json(&format!("{policy} set new.yaml"))["warnings"], preview["warnings"], "{policy}");
    }
    ops.write("new.yaml", "# revision: 1\nversion: 1\nkeep:\n  - { tags: [v.*] }\n");
    assert!(ops.run("retention plan --file new.yaml").expect(0).err.contains("warning"));
}

#[test]
fn a_dry_run_fails_where_set_would_and_needs_the_permission_to_read_the_policy() {
    let registry = Registry::start();
    let ops = registry.logged_in("ops");
    ops.write("new.yaml", "version: 1\n");
    assert!(ops.run("access set new.yaml --dry-run").expect(1).err.contains("locked out"));
    assert!(ops.run("access diff new.yaml").expect(0).err.contains("locked out"));
    for (user, expected) in
        [("anonymous", [401; 2]), ("owner", [401; 2]), ("viewer", [400, 403]), ("ops", [400; 2])]
    {
        let status = |policy| {
            registry.send(user, "POST", &format!("/-/trow/v1/{policy}/check"), "text/plain", "no").status
        };
        assert_eq!(["access", "retention", "policy"].map(status), [expected[0]; 3], "{user}");
        assert_eq!(status("replication"), expected[1], "{user}");
    }
}

#[test]
fn only_an_administrators_check_contacts_an_oidc_provider() {
    let (registry, provider) = (Registry::start(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let policy = format!(
        "{ACCESS}issuers: {{ ci: {{ url: 'http://{}', audience: trow }} }}\n",
        provider.local_addr().unwrap()
    );
    std::thread::spawn(move || provider.incoming().take(10).for_each(drop));
    let mentions_provider = |user| {
        let reply = registry.send(user, "POST", "/-/trow/v1/access/check", "text/plain", &policy);
        serde_json::from_str::<Value>(&reply.body).unwrap().to_string().contains("issuers.ci")
    };
    assert_eq!(["viewer", "ops"].map(mentions_provider), [false, true]);
}

#[test]
fn a_common_mistake_in_a_policy_is_named_with_its_fix() {
    let dir = tempfile::tempdir().unwrap();
    let (access, image) = ("access test ann pull a --file -", "policy test nginx --file -");
    for (line, text, fix) in [
        (
            access,
            "version: 1\nrules: [{ who: [group: dev], can: [pull], repos: [a] }]",
            "write \"group:dev\"",
        ),
        (
            access,
            "version: 1\ngroups: { dev: [ann] }\nrules: [{ who: [dev], can: [pull], repos: [a] }]",
            "write group:dev",
        ),
        (access, "version: '1'", "remove the quotes"),
        (image, "version: '1'", "remove the quotes"),
        (image, "version: 1\ndefault: DENY", "write `deny`"),
        (
            "retention diff -",
            "version: 1\ndelete: [{ repos: [a], tags: [b], unless: { newest: '5' } }]",
            "remove the quotes",
        ),
        (
            "replication diff -",
            "version: 1\nrules: { a: { mode: copy, from: b, maxLag: 1h } }",
            "write `max_lag`",
        ),
    ] {
        let run = Home(dir.path().to_owned()).with_input(&format!("{line} --server invalid"), text);
        assert!(run.err.matches(fix).count() == 1 && !run.err.contains("issuer"), "{text}: {}", run.err);
    }
}

#[test]
fn a_common_mistake_in_the_configuration_is_named_with_its_fix() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home(dir.path().canonicalize().unwrap());
    home.write("robots", "robot+ci:$2y$04$VvDsMnW0.oBqz.3G9rj.cuKX4PVTlKJJUH3EaYgHislgv61kOEmU.\n");
    for (text, code, fix) in [
        ("[upstream.docker.io]\ntag_ttl = \"1h\"", 2, "[upstream.\"docker.io\"]"),
        ("[gc]\ngrace =\u{a0}\"1h\"", 2, "no-break space"),
        ("[auth]\nhtpasswd = \"users\"", 2, home.0.join("users").to_str().unwrap()),
        ("[auth]\nhtpasswd = \"robots\"", 0, "looks like a robot account"),
    ] {
        home.write("trow.toml", text);
        let run =
            finish(command().current_dir(&home.0).args(["serve", "--check", "--config", "trow.toml"]), "")
                .expect(code);
        assert!(run.err.contains(fix), "{text}: {}", run.err);
    }
}
