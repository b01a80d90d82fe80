//! Plays the lines of a script on real servers.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::registry::set_compatibility;
use walbraid_tests::session::Session;
use walbraid_tests::wait::moment;

use super::answers::{attempt, open_session};
use super::judges::{HistoryJudge, JudgeFinding, JudgeNotes};
use super::operator::OperatorShell;
use super::script::Script;
use crate::ddl::commands::as_role;

/// Why a history has failed.
pub(super) struct HistoryFault {
    /// None for a panic of the harness, such as an unexpected warning.
    pub(super) judge: Option<HistoryJudge>,
    pub(super) step: usize,
    text: String,
}

impl fmt::Display for HistoryFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.judge {
            Some(judge) => write!(out, "the judge {judge:?} finds that {}", self.text),
            None => write!(out, "the harness fails: {}", self.text),
        }
    }
}

pub(super) async fn play(script: &Script) -> Result<(), HistoryFault> {
    let mut step = 0;
    let playing = async {
        let mut player = HistoryPlayer::open().await;
        for (number, next) in script.0.iter().enumerate() {
            step = number;
            for line in &next.lines {
                player.play_line(line).await;
            }
        }
        player.shell.stop(false).await;
    };
    let Err(panic) = AssertUnwindSafe(Box::pin(playing)).catch_unwind().await else {
        return Ok(());
    };
    let finding = panic.downcast_ref::<JudgeFinding>();
    let text = finding.map(|one| &one.text).or(panic.downcast_ref());
    Err(HistoryFault {
        judge: finding.map(|one| one.judge),
        step,
        text: text.cloned().unwrap_or_default(),
    })
}

/// A database that the application uses. Its roles' names begin with its own.
pub(super) struct ApplicationDatabase {
    pub(super) url: String,
    pub(super) name: String,
    pub(super) admin: Session,
    app: Option<Session>,
}

impl ApplicationDatabase {
    async fn open(url: &str, name: &str) -> Self {
        Self {
            url: url.to_owned(),
            name: name.to_owned(),
            admin: open_session(url).await,
            app: None,
        }
    }

    /// The application connects again after each line of the administrator, to get new settings.
    async fn execute(&mut self, is_app: bool, sql: &str) -> Result<(), String> {
        let sql = sql.replace('~', &self.name);
        if !is_app {
            self.app = None;
            return attempt(&self.admin, &sql).await.map(drop);
        }
        if self.app.is_none() {
            self.app = Some(log_in(&self.url, &format!("{}_app", self.name)).await?);
        }
        attempt(self.app.as_ref().unwrap(), &sql).await.map(drop)
    }
}

/// Runs a line in a new session of a role, such as `~_app`.
pub(super) async fn attempt_as(url: &str, role: &str, name: &str, sql: &str) -> Result<(), String> {
    let session = log_in(url, &role.replace('~', name)).await?;
    attempt(&session, sql).await.map(drop)
}

async fn log_in(url: &str, role: &str) -> Result<Session, String> {
    let session = Session::try_open(&as_role(url, role)).await;
    session.map_err(|error| format!("{:?}", error.as_db_error().map(|one| one.message())))
}

pub(super) struct HistoryPlayer {
    pub(super) shell: OperatorShell,
    pub(super) notes: JudgeNotes,
    /// The server that has the application now.
    pub(super) live: ApplicationDatabase,
    pub(super) twin: ApplicationDatabase,
    /// The subscriber of the present stream.
    pub(super) replica_url: Option<String>,
    pub(super) has_stream: bool,
    pub(super) has_moved: bool,
    pub(super) pg_dump: Client,
    _twin_bed: Bed,
    pub(super) bed: Bed,
}

impl HistoryPlayer {
    async fn open() -> Self {
        let pg_dump = Client::find("pg_dump").await;
        let bed = crate::schema_diff::create_schema::long::bed(&pg_dump).await;
        let twin_bed = bed.open_beside().await;
        let unpublish = format!("DROP PUBLICATION {PUBLICATION}");
        for one in [&bed, &twin_bed] {
            one.publisher().await.run(&unpublish).await;
        }
        Self {
            shell: OperatorShell::open(&bed),
            notes: JudgeNotes::default(),
            live: ApplicationDatabase::open(&bed.publisher_url, &bed.name).await,
            twin: ApplicationDatabase::open(&twin_bed.publisher_url, &twin_bed.name).await,
            replica_url: Some(bed.subscriber_url.clone()),
            has_stream: false,
            has_moved: false,
            pg_dump,
            _twin_bed: twin_bed,
            bed,
        }
    }

    async fn play_line(&mut self, line: &str) {
        let (actor, template) = line.split_once(": ").expect(line);
        let text = template.replace('~', &self.bed.name);
        let (verb, argument) = text.split_once(' ').unwrap_or((&text, ""));
        eprintln!("{line}");
        let outcome = match (actor, &self.replica_url) {
            ("operator", _) => return Box::pin(self.operate(verb, argument)).await,
            ("judge", _) => return Box::pin(self.judge(verb, argument)).await,
            ("app" | "admin", _) => self.execute_beside_twin(actor == "app", template).await,
            ("publisher", _) => self.live.execute(false, template).await,
            ("replica" | "analyst", None) => return,
            ("replica", Some(url)) => attempt(&Session::open(url).await, &text).await.map(drop),
            ("analyst", Some(url)) => attempt_as(url, "~_analyst", &self.bed.name, &text).await,
            _ => panic!("unknown actor: {line}"),
        };
        if let Err(error) = outcome {
            assert!(self.notes.has_begun, "{line} gives {error}");
            eprintln!("    refused with {error}");
        }
        self.notes.record_state(&self.live.admin).await;
    }

    async fn execute_beside_twin(&mut self, is_app: bool, sql: &str) -> Result<(), String> {
        let (found, expected) = tokio::join!(
            self.live.execute(is_app, sql),
            self.twin.execute(is_app, sql)
        );
        if found != expected {
            let text = format!("{sql} gives {found:?}, but on the twin {expected:?}");
            self.choose_application_judge().fail(text);
        }
        found
    }

    pub(super) fn choose_application_judge(&self) -> HistoryJudge {
        if self.has_moved {
            return HistoryJudge::Safe;
        }
        HistoryJudge::Bystander
    }

    async fn operate(&mut self, verb: &str, argument: &str) {
        let command = format!("{verb} {argument}");
        let command = command.trim_end();
        match verb {
            "set" => {
                let (key, value) = argument.split_once('=').unwrap();
                let value = value.replace("REGISTRY", &self.bed.stack.addresses.registry_url);
                self.shell.settings.insert(key.to_owned(), value);
            }
            "no-subscriber" => {
                self.shell.settings.remove("subscriber.url");
                self.replica_url = None;
            }
            "three-variables" => self.shell.keep_three_variables(),
            "write-file" => self.shell.write_file(&self.bed.name),
            "commands" => self.shell.commands = argument.split(' ').map(str::to_owned).collect(),
            "backward" => {
                let registry = &self.bed.stack.addresses.registry_url;
                for subject in argument.split(' ') {
                    set_compatibility(registry, subject, "BACKWARD").await;
                }
            }
            "pause" => moment(Duration::from_millis(argument.parse().unwrap())).await,
            "setup" if self.has_moved => {}
            "setup" => {
                self.shell.require(command).await;
                self.has_stream = true;
                self.notes.follow_topics(&self.bed, &self.shell);
            }
            "teardown" => {
                self.shell.stop(false).await;
                self.shell.require(command).await;
                (self.has_stream, self.replica_url) = (false, None);
            }
            _ if !self.has_stream => {}
            "start" => self.shell.start(),
            "stop" => self.shell.stop(false).await,
            "kill" => self.shell.kill(argument.parse().unwrap()).await,
            "wait" => self.shell.catch_up().await,
            "cutover" | "promote" if !command.contains("--check") => {
                self.move_application(command).await;
            }
            _ => self.shell.require(command).await,
        }
    }

    /// Runs a cutover or a promotion, and then points the application at the subscriber.
    async fn move_application(&mut self, command: &str) {
        self.judge_topics().await;
        self.notes.stop_reading();
        self.live.app = None;
        self.shell.require(command).await;
        self.shell.stop(command.starts_with("cutover")).await;
        let url = self.replica_url.take().unwrap();
        let new = ApplicationDatabase::open(&url, &self.bed.name).await;
        let former = std::mem::replace(&mut self.live, new);
        (self.has_moved, self.has_stream) = (true, command.contains("--reverse"));
        self.judge_closure(&former).await;
        if self.has_stream {
            self.replica_url = Some(former.url);
            self.shell.use_reverse_file();
            self.shell.start();
        }
    }
}
