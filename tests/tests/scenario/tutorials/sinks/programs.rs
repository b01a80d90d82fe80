//! The three sinks, each operated as its section of the page says.
//!
//! One process of a sink serves the exports in both formats, which it tells apart by their names.

use serde_json::{Value, json};
use walbraid_tests::connect::{ConnectWorker, ConnectorConfig};
use walbraid_tests::service::Service;
use walbraid_tests::stack::Addresses;

use super::InvoiceExport;
use super::page::{omit_new_columns, read_blocks, split_statements};

pub(super) trait SinkProgram {
    /// Its heading, and its row in the table of options.
    const NAME: &str;

    async fn launch(addresses: &Addresses) -> Self;

    /// Follows the recipe for the table as it is before the migration.
    async fn subscribe(&self, export: &InvoiceExport);

    /// Follows the steps for a new column.
    async fn add_columns(&self, export: &InvoiceExport);

    /// The sink's rows, as an array of objects. Panics if the sink has failed.
    async fn read_rows(&self, export: &InvoiceExport) -> Value;
}

pub(super) struct JdbcSink(ConnectWorker);

impl SinkProgram for JdbcSink {
    const NAME: &str = "JDBC sink";

    async fn launch(addresses: &Addresses) -> Self {
        Self(ConnectWorker::start(addresses).await)
    }

    async fn subscribe(&self, export: &InvoiceExport) {
        let bed = &export.reader.bed;
        let [table, _] = read_blocks("The example");
        let role = "CREATE USER sink PASSWORD 'secret'; GRANT ALL ON invoices TO sink";
        bed.run_on_subscriber(&(table + role)).await;
        let [common, avro, json, _] = read_blocks(Self::NAME);
        let properties = common + &export.format.choose(avro, json);
        let (apicurio, _) = bed
            .stack
            .addresses
            .registry_url
            .split_once("/apis")
            .unwrap();
        let properties = export
            .reader
            .localize(&properties)
            .replace("http://apicurio.example:8080", apicurio);
        let config = ConnectorConfig::parse(&properties).with("name", &bed.name);
        self.0.create_connector(&bed.name, &config).await;
    }

    async fn add_columns(&self, export: &InvoiceExport) {
        let [_, _, _, alter] = read_blocks(Self::NAME);
        export.reader.bed.run_on_subscriber(&alter).await;
    }

    async fn read_rows(&self, export: &InvoiceExport) -> Value {
        self.0.is_running(export.name()).await;
        let target = export.reader.bed.subscriber().await;
        let rows = "SELECT coalesce(jsonb_agg(invoices), '[]') FROM invoices";
        target.value(rows).await.parse().unwrap()
    }
}

/// Runs a script in the export's session or database, and returns its last statement's response.
async fn execute_script(service: &Service, export: &InvoiceExport, script: &str) -> Value {
    let mut response = Value::Null;
    for statement in split_statements(&export.reader.localize(script)) {
        let command = json!(["execute", export.name(), statement]);
        response = service.call(command).await;
    }
    response
}

pub(super) struct ClickHouseSink(Service);

impl SinkProgram for ClickHouseSink {
    const NAME: &str = "ClickHouse";

    async fn launch(_: &Addresses) -> Self {
        Self(Service::start("clickhouse", &[]).await)
    }

    async fn subscribe(&self, export: &InvoiceExport) {
        let [table, avro, json, _, _] = read_blocks(Self::NAME);
        let script = omit_new_columns(&(table + &export.format.choose(avro, json)));
        execute_script(&self.0, export, &script).await;
    }

    async fn add_columns(&self, export: &InvoiceExport) {
        let [_, avro, json, _, alter] = read_blocks(Self::NAME);
        execute_script(
            &self.0,
            export,
            &(alter + &export.format.choose(avro, json)),
        )
        .await;
    }

    async fn read_rows(&self, export: &InvoiceExport) -> Value {
        let errors = self.0.call(json!(["list_errors", export.name()])).await;
        assert_eq!(errors, json!([]), "{:?}", export.format);
        let [_, _, _, query, _] = read_blocks(Self::NAME);
        execute_script(&self.0, export, &query).await
    }
}

pub(super) struct FlinkSink(Service);

impl FlinkSink {
    fn read_recipe(export: &InvoiceExport) -> String {
        let [recipe, json] = read_blocks(Self::NAME);
        let avro = recipe.lines().find(|line| line.contains("'format'"));
        let avro = avro.unwrap();
        recipe.replace(avro, export.format.choose(avro, &json))
    }
}

impl SinkProgram for FlinkSink {
    const NAME: &str = "Flink SQL";

    async fn launch(_: &Addresses) -> Self {
        Self(Service::start("flink", &[]).await)
    }

    async fn subscribe(&self, export: &InvoiceExport) {
        let script = omit_new_columns(&Self::read_recipe(export));
        execute_script(&self.0, export, &script).await;
    }

    async fn add_columns(&self, export: &InvoiceExport) {
        self.0.call(json!(["stop", export.name()])).await;
        execute_script(&self.0, export, &Self::read_recipe(export)).await;
    }

    async fn read_rows(&self, export: &InvoiceExport) -> Value {
        self.0.call(json!(["read", export.name()])).await
    }
}
