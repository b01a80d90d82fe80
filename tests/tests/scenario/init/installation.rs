//! `init`, `run` and the Debian package.

use std::os::unix::fs::PermissionsExt;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, run};

#[tokio::test]
async fn the_configuration_and_grants_of_init_are_enough_to_replicate() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    let name = &bed.name;
    bed.both(&format!(
        "CREATE USER {name} IN ROLE auth_trust; CREATE TABLE t (id int PRIMARY KEY)"
    ))
    .await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("walbraid.toml");
    let as_role = |url: &str| url.replace("//postgres@", &format!("//{name}@"));
    let init = format!(
        "init --stream {name} --publisher {} --subscriber {} --kafka {} --registry {}",
        as_role(&bed.publisher_url),
        as_role(&bed.subscriber_url),
        bed.topic.kafka,
        bed.stack.addresses.registry_url
    );
    run(&file, &["init", "--stream", "a b"]).await.expect(2);
    let sql = run(&file, &init.split(' ').collect::<Vec<_>>())
        .await
        .expect(0)
        .stdout;
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(
        run(&file, &["init"])
            .await
            .stops(2)
            .contains("only copy of the role's password")
    );
    let (first, second) = sql.split_at(sql.find("-- On the subscriber").unwrap());
    publisher.run(first).await;
    subscriber.run(second).await;
    bed.both("CREATE TABLE later (id int PRIMARY KEY)").await;
    publisher.run("INSERT INTO later VALUES (1)").await;

    run(
        &file,
        &["setup", "--set", "publisher.slot_lock_timeout_ms=100000"],
    )
    .await
    .expect(0);
    let command = "run --set producer.stall_warning_ms=30000 --set consumer.on_error=exit";
    let mut process = Process::start(&file, &Vec::from_iter(command.split(' ')));
    publisher.run("INSERT INTO t VALUES (2)").await;
    run(&file, &["wait"]).await.expect(0);
    bed.assert_equal().await;
    run(&file, &["status", "--check"]).await.expect(0);
    let mut watch = Process::start(&file, &["status", "--watch"]);
    watch.expect_in_log("");
    watch.wait_for_log("is healthy: lag").await;

    // A consumer error ends the producer too.
    subscriber.run("INSERT INTO t VALUES (3)").await;
    publisher.run("INSERT INTO t VALUES (3)").await;
    process.expect_in_log("");
    assert_ne!(process.end().await, 0);
    watch
        .wait_for_log("is not healthy: lane 0 is stopped")
        .await;
    watch.terminate().await;
    run(&file, &["status"]).await.expect(0);
    run(&file, &["status", "--check"]).await.expect(4);
}

mod long {
    use std::net::TcpListener;

    use tokio::process::Command;
    use walbraid_tests::clients::run_module;
    use walbraid_tests::wait::{PATIENCE, until};
    use walbraid_tests::workspace::{root, walbraid};

    use super::*;

    async fn output(command: &mut Command) -> String {
        let output = command.output().await.unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    #[tokio::test]
    async fn the_packaged_service_command_replicates_outside_the_checkout() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path();
        let mut build = Command::new(root().join("bin/package"));
        build.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
        let package = output(build.arg(tree).arg(walbraid())).await;
        output(
            Command::new("dpkg-deb")
                .args(["-x", package.trim()])
                .arg(tree),
        )
        .await;
        for file in [
            "man/man1/walbraid.1.gz",
            "man/man1/walbraid-setup.1.gz",
            "bash-completion/completions/walbraid",
            "walbraid/alerts.yaml",
            "walbraid/dashboard.json",
        ] {
            assert!(
                tree.join("usr/share").join(file).metadata().unwrap().len() > 100,
                "{file}"
            );
        }

        for name in ["run", "status"] {
            let unit = tree.join(format!("lib/systemd/system/walbraid-{name}@.service"));
            let rating = run_module("stack.systemd", &[unit.to_str().unwrap()]).await;
            assert!(rating.trim().parse::<f64>().unwrap() <= 2.5, "{rating}");
        }

        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let pipeline = bed.set_up(&bed.config()).await;
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        let address = address.unwrap().to_string();
        let services = ["run", "status"].map(|name| {
            let unit = tree.join(format!("lib/systemd/system/walbraid-{name}@.service"));
            let unit = std::fs::read_to_string(unit).unwrap();
            let start = unit
                .lines()
                .find_map(|line| line.strip_prefix("ExecStart=/"))
                .unwrap()
                .replace("/etc/walbraid/%i.toml", pipeline.config.to_str().unwrap())
                .replace("${STATUS_LISTEN}", &address);
            let mut words = start.split(' ');
            Command::new(tree.join(words.next().unwrap()))
                .args(words)
                .env_clear()
                .env("WALBRAID_LOG", "error")
                .current_dir(tree)
                .kill_on_drop(true)
                .spawn()
                .unwrap()
        });
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
        pipeline.succeed(&["wait"]).await;
        bed.assert_equal().await;
        until("the status page is served", PATIENCE, async || {
            let response = reqwest::get(format!("http://{address}/")).await.ok()?;
            response.status().is_success().then_some(())
        })
        .await;
        for mut service in services {
            service.kill().await.unwrap();
        }
    }
}
