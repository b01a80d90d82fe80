//! Five drivers write through a switch and the switch back: behind PgBouncer, behind an address
//! that moves, and forgotten on the old server.

mod long {
    use serde_json::json;
    use walbraid_tests::pooler::{PgBouncer, add_switch_commands, write_script};
    use walbraid_tests::service::Service;

    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::switch::{PAUSE_LIMIT, await_exit, follow_guide};

    #[tokio::test]
    async fn each_write_that_a_driver_was_told_of_is_on_the_final_server_once() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        let old = reader.bed.publisher_url.clone();
        let create = "CREATE TABLE receipts (id serial PRIMARY KEY, name text, state state)";
        reader.open_application(&old).await.run(create).await;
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

        follow_guide(&reader, "--switch --verify --reverse").await;
        await_exit(&mut reader).await;
        let forgotten = json!(["list_lines", "written", "forgotten"]);
        let before = drivers.call(forgotten.clone()).await;
        reader.start("walbraid --config walbraid.reverse.toml run");
        drivers
            .call(json!(["await_writes", "pooled", "moving"]))
            .await;
        assert_eq!(drivers.call(forgotten).await, before);

        follow_guide(&reader, "reverse.toml cutover").await;
        await_exit(&mut reader).await;
        drivers.call(await_all).await;
        assert_eq!(
            drivers
                .call(json!(["list_lines", "failed", "pooled"]))
                .await,
            json!([])
        );
        let written = drivers.call(json!(["list_lines", "written", ""])).await;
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
