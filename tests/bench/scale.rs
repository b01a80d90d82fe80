//! `scale`: how costs grow with ten times the tables, or ten times the partitions.

mod commands;
pub(crate) mod deployment;
mod figures;
mod idle;

use self::deployment::ScaleDeployment;
use self::figures::{FigureLimit, FigureSet};

/// The larger size of a schema is this many times the smaller one.
const GROWTH: u32 = 10;
const TENANT_TABLES: u32 = 10;
/// The partitions of the table `events` in a schema of tenants.
const FEW_PARTITIONS: u32 = 20;
/// Partitions per transaction. Many more would overflow the server's lock table.
const BATCH_PARTITIONS: usize = 20;

/// The limit for work that involves every table.
const LINEAR: FigureLimit = FigureLimit::Growth(13.0);
const STATUS_SECONDS: FigureLimit = FigureLimit::Ceiling(2.0);
const PROCESS_MEGABYTES: FigureLimit = FigureLimit::Ceiling(200.0);

/// A database's schema. It always has the partitioned table `events` and the table `probe`.
#[derive(Clone, Copy)]
struct SchemaSize {
    tenants: u32,
    partitions: u32,
}

impl SchemaSize {
    fn of_tables(tables: u32) -> Self {
        Self {
            tenants: tables / TENANT_TABLES,
            partitions: FEW_PARTITIONS,
        }
    }

    fn of_partitions(partitions: u32) -> Self {
        Self {
            tenants: 0,
            partitions,
        }
    }

    /// One transaction for each tenant, with `statement` for each of its tables.
    fn list_tenant_transactions(self, statement: impl Fn(&str) -> String) -> Vec<String> {
        let transaction = |tenant| {
            let tables = (0..TENANT_TABLES).map(|table| format!("t{tenant}.a{table}"));
            tables.map(|table| statement(&table)).collect()
        };
        (0..self.tenants).map(transaction).collect()
    }

    /// The transactions that create the schema, with a few rows in each table.
    fn list_creation_transactions(self) -> Vec<String> {
        let mut transactions = vec![
            "CREATE TABLE probe (id bigint PRIMARY KEY);
             CREATE TABLE events (id bigint, day int, name text, PRIMARY KEY (id, day))
                 PARTITION BY RANGE (day)"
                .to_owned(),
        ];
        let partitions = Vec::from_iter((0..self.partitions).map(|day| {
            let next = day + 1;
            format!(
                "CREATE TABLE events{day} PARTITION OF events FOR VALUES FROM ({day}) TO ({next});
                 INSERT INTO events{day} VALUES (0, {day}, 'first');"
            )
        }));
        transactions.extend(partitions.chunks(BATCH_PARTITIONS).map(<[String]>::concat));
        transactions.extend((0..self.tenants).map(|tenant| format!("CREATE SCHEMA t{tenant}")));
        transactions.extend(self.list_tenant_transactions(|table| {
            format!(
                "CREATE TABLE {table} (
                     id bigserial PRIMARY KEY, name text NOT NULL, state int DEFAULT 0,
                     amount numeric(12, 2), owner bigint, note varchar(80),
                     created timestamptz DEFAULT now(), updated timestamptz);
                 INSERT INTO {table} (name) VALUES ('first'), ('second');"
            )
        }));
        transactions
    }
}

/// Returns whether all limits hold, or `None` for an unknown part.
pub(crate) async fn run(part: &str, percent: u32) -> Option<bool> {
    let tables = ("tables", 1_000, SchemaSize::of_tables as fn(u32) -> _);
    let partitions = ("partitions", 200, SchemaSize::of_partitions as _);
    let shapes = match part {
        "tables" => vec![tables],
        "partitions" => vec![partitions],
        "both" => vec![tables, partitions],
        _ => return None,
    };
    let (mut checked, mut missed) = (0, 0);
    for (unit, count, size_of) in shapes {
        let few = (count * percent / 100).max(FEW_PARTITIONS);
        let many = few * GROWTH;
        println!("== {few} {unit}");
        let small = measure_size(size_of(few), false).await;
        println!("== {many} {unit}");
        let large = measure_size(size_of(many), true).await;
        println!("== {many} against {few} {unit}");
        let verdicts = large.compare_with(&small);
        checked += verdicts.len();
        missed += verdicts.iter().filter(|holds| !**holds).count();
    }
    println!("scale: {} of {checked} limits hold", checked - missed);
    Some(missed == 0)
}

/// Takes one stream from `init` to `cutover --check`. An idle stream has absolute limits, so
/// only the larger size needs to wait for those.
async fn measure_size(size: SchemaSize, measures_idle: bool) -> FigureSet {
    let mut figures = FigureSet::default();
    let mut deployment = ScaleDeployment::create(&size.list_creation_transactions()).await;
    commands::print_cost_without_capture(&deployment.application).await;
    deployment.initialize(&["--no-reverse"]).await;

    let setup = deployment.run_command(&["setup", "--create-schema=all"]);
    figures.add_cpu("setup", LINEAR, &deployment.measure(setup).await);
    deployment.start_processes(&[]);
    let copy = deployment.measure(deployment.catch_up()).await;
    figures.add_cpu("the first copy", LINEAR, &copy);

    let last_day = size.partitions - 1;
    let mut rows = size
        .list_tenant_transactions(|table| format!("INSERT INTO {table} (name) VALUES ('third');"));
    rows.push(format!(
        "INSERT INTO events SELECT 1, day FROM generate_series(0, {last_day}) day"
    ));
    let usage = deployment.measure(deployment.replicate(&rows)).await;
    figures.add_cpu("one row into each table and partition", LINEAR, &usage);

    commands::measure_commands(&deployment, &mut figures).await;

    let mut migration =
        size.list_tenant_transactions(|table| format!("ALTER TABLE {table} ADD added int;"));
    migration.push("ALTER TABLE events ADD added int".to_owned());
    let usage = deployment.measure(deployment.replicate(&migration)).await;
    figures.add_cpu("a migration of all tables", LINEAR, &usage);

    let verify = deployment.run_command(&["verify"]);
    figures.add_cpu("verify", LINEAR, &deployment.measure(verify).await);
    let status = deployment
        .measure(deployment.run_command(&["status"]))
        .await;
    figures.add("status, s", STATUS_SECONDS, status.elapsed.as_secs_f64());
    if measures_idle {
        idle::measure_servers(&deployment, &mut figures).await;
    }
    // A real cutover would end the stream.
    let rehearsal = deployment.run_command(&["cutover", "--check", "--timeout", "1800"]);
    figures.add_cpu("a rehearsal", LINEAR, &deployment.measure(rehearsal).await);

    for (name, megabytes) in deployment.stop_processes().await {
        figures.add(&format!("{name}, peak MB"), PROCESS_MEGABYTES, megabytes);
    }
    if measures_idle {
        idle::measure_topic(&mut deployment, &mut figures).await;
    }
    figures
}
