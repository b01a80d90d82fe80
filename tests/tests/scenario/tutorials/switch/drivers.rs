//! Five drivers write through a switch and the switch back: behind PgBouncer, behind an address
//! that moves, and forgotten on the old server. A pg_cron job is running when the switch begins.

mod long {
    use serde_json::json;
    use walbraid_tests::pooler::{PgBouncer, add_switch_commands, write_script};
    use walbraid_tests::service::Service;
    use walbraid_tests::stock::StockBed;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::tutorials::blocked_job::{AWAIT_LOCK, BlockedJob};
    use crate::tutorials::extensions::CRON;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::switch::{PAUSE_LIMIT, await_exit, follow_guide};

    const JOB_RECEIPTS: &str = "SELECT name FROM receipts WHERE name LIKE 'job/%'";

    #[tokio::test]
    async fn each_write_that_a_driver_was_told_of_is_on_the_final_server_once() {
        let stock = StockBed::with_cron().await;
        let mut reader = TutorialReader::open_on_stock("migration.md", stock).await;
        let old = reader.bed.publisher_url.clone();
        let create = "CREATE TABLE receipts (id serial PRIMARY KEY, name text, state state)";
        reader.bed.run_on_publisher(CRON).await;
        let job = BlockedJob::block(&reader).await;
        let schedule = format!(
            "{create}; SELECT cron.schedule('* * * * *',
                $${AWAIT_LOCK}; INSERT INTO receipts (name) VALUES ('job/' || now())$$)"
        );
        reader.open_application(&old).await.run(&schedule).await;
        reader.follow_until("walbraid.subscriber.sql").await;
        reader.bed.run_on_subscriber(CRON).await;
        reader.follow_until("walbraid wait").await;
        let pooler = PgBouncer::start(&old, "app").await;
        let drivers = Service::start("drivers", &[&pooler.url, &old]).await;
        // The address moves late, so the pools reconnect to the closed server first.
        let script = format!(
            "#!/bin/sh\n[ $1 != point ] || {{ sleep 1; echo $3 >>{}; }}\nexec {}/pooler \"$@\"",
            drivers.address("ports"),
            pooler.directory().display()
        );
        let commands = reader.locate("commands");
        write_script(&commands, &script);
        add_switch_commands(&reader.locate("walbraid.toml"), &commands, PAUSE_LIMIT);
        let await_all = json!(["await_writes", "pooled", "moving", "forgotten"]);
        drivers.call(await_all.clone()).await;

        job.await_run().await;
        follow_guide(&reader, "--switch --reverse\n").await;
        job.assert_ended().await;
        await_exit(&mut reader).await;
        let forgotten = json!(["list_lines", "written", "forgotten"]);
        let before = drivers.call(forgotten.clone()).await;
        reader.start("walbraid --config walbraid.reverse.toml run");
        drivers
            .call(json!(["await_writes", "pooled", "moving"]))
            .await;
        assert_eq!(drivers.call(forgotten).await, before);
        let new = reader.bed.subscriber().await;
        let by_job = until("the job writes", 2 * PATIENCE, async || {
            new.rows(JOB_RECEIPTS).await.pop()?.pop()?
        })
        .await;
        drop(new);

        follow_guide(&reader, "reverse.toml cutover").await;
        await_exit(&mut reader).await;
        drivers.call(await_all).await;
        assert_eq!(
            drivers
                .call(json!(["list_lines", "failed", "pooled"]))
                .await,
            json!([])
        );
        let mut written = drivers.call(json!(["list_lines", "written", ""])).await;
        written.as_array_mut().unwrap().push(by_job.into());
        let wrong = format!(
            "SELECT name FROM json_array_elements_text('{written}') w (name)
             LEFT JOIN receipts USING (name) GROUP BY name HAVING count(id) <> 1"
        );
        assert_eq!(
            reader.bed.publisher().await.rows(&wrong).await,
            [[None; 1]; 0]
        );
    }
}
