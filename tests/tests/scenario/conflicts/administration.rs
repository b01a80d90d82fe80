//! A seeded run of three nodes that mixes conflicting writes and kills with administration.
//!
//! `WALBRAID_SEED` repeats the choices of a run, but not its timing.

mod long {
    use std::cell::{Cell, RefCell};
    use std::time::{Duration, Instant};

    use futures_util::future::join_all;
    use rand::rngs::StdRng;
    use rand::seq::{IndexedRandom, SliceRandom};
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::config::Config;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::moment;

    use crate::conflicts::joining::JoiningNode;
    use crate::conflicts::mesh::{A, B, C, Mesh};
    use crate::conflicts::rows;

    const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, v int);
        CREATE TABLE parted (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
        CREATE TABLE part_0 PARTITION OF parted FOR VALUES FROM (0) TO (100)";

    /// The limit for all tables on all nodes together.
    const MARKS_MAX: usize = 1;

    /// A writer rests for so many times the duration of its transaction. At a fixed rate, the
    /// streams of an overloaded machine would fall ever further behind, and a copy waits for them.
    const REST_FACTOR: u32 = 10;
    const REST_MAX: Duration = Duration::from_secs(3);

    #[derive(Clone, Copy, Debug)]
    enum Action {
        Kill,
        NewTable,
        NewPartition,
        Resync,
        Join,
    }

    /// The state that the writers and the administrator share.
    struct Workload {
        /// Each table that takes writes, with its lowest key.
        tables: RefCell<Vec<(String, u32)>>,
        /// The nodes that take writes.
        urls: RefCell<Vec<String>>,
        is_done: Cell<bool>,
    }

    fn random_change(random: &mut StdRng, (table, first): &(String, u32)) -> String {
        let [id, other] = [(); 2].map(|()| first + random.random_range(0..30));
        let value = random.random_range(0..1_000_000);
        match random.random_range(0..10) {
            0..4 => format!("INSERT INTO {table} VALUES ({id}, {value}) ON CONFLICT DO NOTHING"),
            4..7 => format!("UPDATE {table} SET v = {value} WHERE id = {id}"),
            7 => format!("UPDATE {table} SET id = {other} WHERE id = {id}"),
            _ => format!("DELETE FROM {table} WHERE id = {id}"),
        }
    }

    /// Returns the number of commits.
    async fn write(workload: &Workload, node: usize, seed: u64) -> u32 {
        let (mut random, mut session, mut commits) = (StdRng::seed_from_u64(seed), None, 0);
        while !workload.is_done.get() {
            moment(Duration::from_millis(random.random_range(0..400))).await;
            let Some(url) = workload.urls.borrow().get(node).cloned() else {
                continue;
            };
            if session.is_none() {
                session = Some(Session::open(&url).await);
            }
            let table = workload
                .tables
                .borrow()
                .choose(&mut random)
                .unwrap()
                .clone();
            let changes = [(); 2]
                .map(|()| random_change(&mut random, &table))
                .join("; ");
            let sql = format!("SET LOCAL lock_timeout = 100; {changes}");
            let began = Instant::now();
            // A key change can collide, and a lock can time out.
            commits += u32::from(session.as_ref().unwrap().try_rows(&sql).await.is_ok());
            moment((REST_FACTOR * began.elapsed()).min(REST_MAX)).await;
        }
        commits
    }

    struct Administrator<'a> {
        mesh: Mesh,
        workload: &'a Workload,
        random: StdRng,
        has_lanes: bool,
        schema: String,
        /// The tables as they are published.
        leaves: Vec<String>,
    }

    fn configure(config: &mut Config, has_lanes: bool) {
        config
            .text("ddl", "mode", "replicate")
            .set("consumer", "workers", 2)
            .set("consumer", "lock_timeout_ms", 200);
        if has_lanes {
            config
                .set("kafka", "partitions", 2)
                .text("lanes", "key", "id");
        }
    }

    impl Administrator<'_> {
        fn start_consumers(&mut self) {
            for (from, to) in Vec::from_iter(self.mesh.streams.keys().copied()) {
                self.mesh
                    .start(from, to)
                    .consumer()
                    .expect_event("table_out_of_sync");
            }
        }

        /// The node writes at once. The others may write when all nodes have the table.
        async fn create(
            &mut self,
            node: usize,
            name: String,
            statement: &str,
            target: (String, u32),
        ) {
            let session = self.mesh.node(node).await;
            session.run(statement).await;
            for _ in 0..20 {
                let _ = session
                    .try_rows(&random_change(&mut self.random, &target))
                    .await;
            }
            for node in 0..self.mesh.urls.len() {
                let exists = format!("SELECT to_regclass('{name}') IS NOT NULL");
                self.mesh.node(node).await.await_true(&exists).await;
            }
            self.workload.tables.borrow_mut().push(target);
            self.schema = format!("{}; {statement}", self.schema);
            self.leaves.push(name);
        }

        async fn act(&mut self, action: Action) {
            let nodes = self.mesh.urls.len();
            let from = self.random.random_range(0..nodes);
            let to = (from + self.random.random_range(1..nodes)) % nodes;
            let number = self.leaves.len() as u32;
            eprintln!("{action:?} from {from} to {to}");
            match action {
                Action::Kill => self.kill(from, to).await,
                Action::NewTable => {
                    let name = format!("table_{number}");
                    let statement = format!("CREATE TABLE {name} (id int PRIMARY KEY, v int)");
                    self.create(from, name.clone(), &statement, (name, 0)).await;
                }
                Action::NewPartition => {
                    let (name, first) = (format!("part_{number}"), 100 * number);
                    let statement = format!(
                        "CREATE TABLE {name} PARTITION OF parted FOR VALUES FROM ({first}) TO ({})",
                        first + 100
                    );
                    self.create(from, name, &statement, ("parted".to_owned(), first))
                        .await;
                }
                Action::Resync => {
                    let table = self.leaves.choose(&mut self.random).unwrap();
                    let resync = ["resync", table, "--yes"];
                    self.mesh.stream(from, to).run(&resync).await.expect(0);
                    moment(Duration::from_millis(self.random.random_range(0..12_000))).await;
                    self.kill(from, to).await;
                    self.mesh.stream(from, to).catch_up().await;
                }
                Action::Join => {
                    let node = JoiningNode::create(&mut self.mesh, &self.schema).await;
                    node.set_up(&mut self.mesh, |_, config| {
                        configure(config, self.has_lanes);
                        true
                    })
                    .await;
                    self.start_consumers();
                    self.mesh.stream(A, node.number).catch_up().await;
                    self.workload.urls.replace(self.mesh.urls.clone());
                }
            }
        }

        async fn kill(&mut self, from: usize, to: usize) {
            self.mesh.stream(from, to).kill_consumer().await;
            self.start_consumers();
            self.mesh.stream(to, from).restart_producer().await;
        }
    }

    #[tokio::test]
    async fn every_table_ends_equal_or_marked_and_marks_are_rare() {
        let seed = std::env::var("WALBRAID_SEED")
            .ok()
            .and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let has_lanes = random.random();
        let adjust = |config: &mut Config| configure(config, has_lanes);
        let mesh = Mesh::new(Stack::shared().await, 2, SCHEMA, adjust).await;
        let workload = Workload {
            tables: RefCell::new(vec![("t".to_owned(), 0), ("parted".to_owned(), 0)]),
            urls: RefCell::new(mesh.urls.clone()),
            is_done: Cell::new(false),
        };
        let mut each = [
            Action::Kill,
            Action::NewTable,
            Action::NewPartition,
            Action::Resync,
        ];
        let mut actions = Vec::new();
        for join in [Some(Action::Join), None] {
            each.shuffle(&mut random);
            actions.extend(each.into_iter().chain(join));
        }
        actions.extend(soak::count(None, Some(Action::Resync)));
        let writers = join_all([A, B, C].map(|node| write(&workload, node, random.random())));
        let mut administrator = Administrator {
            mesh,
            workload: &workload,
            random,
            has_lanes,
            schema: SCHEMA.to_owned(),
            leaves: vec!["t".to_owned(), "part_0".to_owned()],
        };
        let administer = async {
            administrator.start_consumers();
            for action in actions {
                administrator.act(action).await;
                moment(Duration::from_millis(
                    administrator.random.random_range(0..1_000),
                ))
                .await;
            }
            workload.is_done.set(true);
        };
        let (commits, ()) = tokio::join!(writers, administer);
        assert!(commits.iter().all(|count| *count > 0), "{commits:?}");

        let Administrator {
            mut mesh, leaves, ..
        } = administrator;
        mesh.drain().await;
        let mut marks = Vec::new();
        for node in [A, B, C] {
            let select = "SELECT table_name, cause, reason FROM walbraid.out_of_sync";
            marks.extend(mesh.node(node).await.rows(select).await);
        }
        eprintln!(
            "{commits:?} commits, {} tables, {} marks: {marks:?}",
            leaves.len(),
            marks.len()
        );
        for table in &leaves {
            if !marks.iter().any(|mark| mark[0].as_ref() == Some(table)) {
                let expected = rows(&mesh.node(A).await, table).await;
                for node in [B, C] {
                    let found = rows(&mesh.node(node).await, table).await;
                    assert_eq!(found, expected, "table {table} on node {node}");
                }
            }
        }
        assert!(marks.len() <= MARKS_MAX, "{marks:?}");
        mesh.finish().await;
    }
}
