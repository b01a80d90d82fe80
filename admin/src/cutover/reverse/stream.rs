//! The reverse stream: its configuration file, its checks and its setup.
//!
//! In its configuration and its messages, the publisher is the stream's subscriber.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use walbraid_producer::source::{facts, publication as published, slot};
use walbraid_schemas::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::{schema, streams};

use crate::check::ddl::MissingDdlPrivileges;
use crate::config::Config;
use crate::config::draft::ConfigDraft;
use crate::copies::copy_targets::{self, list};
use crate::init::request::SqlRequest;
use crate::init::{publication, reverse};
use crate::operator::Operator;
use crate::options::diagnosis::CutoverArgs;
use crate::options::{SetupArgs, TeardownArgs};
use crate::publisher::capture::CaptureDefect;
use crate::publisher::identity_changes::SCHEMA_CHANGES;
use crate::publisher::scope::{PublishedScope, REVERSE_SCHEMA};
use crate::publisher::{capture, keyless};
use crate::script::locks;
use crate::session::{self, OrStop, Session};
use crate::subscriber::tables;
use crate::subscriber::{self, SetUp};
use crate::teardown::report::TeardownReport;
use crate::teardown::{self, OnLoss};
use crate::text::shell_word;
use crate::{check, setup, stream_slot, writers};

const APPLICATION: &str = "walbraid cutover";

const ASK_ADMINISTRATOR: &str = "Have each server's administrator run the output of `walbraid \
    init --goal migration --print-sql SERVER`, for the publisher and the subscriber.";

const CHANGE_OWNER: &str = "It could not repeat schema changes on the publisher. There, run ALTER \
    TABLE ... OWNER TO with a role that init got as --owner and that is no superuser, or grant \
    an ordinary owner to walbraid's role. Otherwise omit --reverse.";

/// Any other function would run with the privileges of walbraid's role.
const HAS_FUNCTION: &str = "
SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
WHERE nspname = $1 AND proname = $2 AND pronargs = 0 AND prosecdef AND nspowner = proowner
    AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')";

/// The stream from the subscriber back to the publisher.
pub(in crate::cutover) struct ReverseStream {
    config: Config,
    file: PathBuf,
    /// The configuration file of the stream that it replaces, if that is a file.
    forward_file: Option<PathBuf>,
}

impl ReverseStream {
    /// Returns `None` without `--reverse`.
    pub(in crate::cutover) fn plan(
        forward: &Config,
        options: &CutoverArgs,
    ) -> Result<Option<Self>, Stop> {
        let Some(file) = &options.reverse else {
            return Ok(None);
        };
        let refuse = |message: &str, hint: &str| Stop::new(StopKind::Usage, message).hint(hint);
        if forward.consumer_options.may_be_two_way() {
            return Err(refuse(
                "a two-way stream cannot be reversed",
                "Omit --reverse.",
            ));
        }
        let forward_file = fs::canonicalize(&options.config_file).ok();
        let forward_file = forward_file.filter(|path| path.is_file() && path.to_str().is_some());
        let beside = || options.config_file.with_extension("reverse.toml");
        let file = file.clone().or(forward_file.is_some().then(beside));
        let no_file = || refuse("the configuration is not a file", "Use --reverse=FILE.");
        Ok(Some(Self {
            config: reverse::configure(forward)?,
            file: file.ok_or_else(no_file)?,
            forward_file,
        }))
    }

    /// A command line for this stream.
    pub(super) fn name_command(&self, command: &str) -> String {
        let file = shell_word(&self.file.to_string_lossy());
        format!("walbraid --config {file} {command}")
    }

    /// Fails if an earlier cutover has fenced the stream. Its writes can no longer be checked.
    pub(in crate::cutover) async fn refuse_repetition(
        &self,
        forward: &Config,
        subscriber: &Session,
    ) -> Result<(), Stop> {
        let found = slot::inspect(subscriber, &self.config.producer.publisher.slot).await;
        if found.or_stop("subscriber")?.is_none()
            || schema::version(subscriber).await?.is_some()
                && streams::find_any(subscriber, &forward.stream)
                    .await?
                    .is_some()
                && streams::read_end(subscriber, &forward.stream)
                    .await?
                    .is_none()
        {
            return Ok(());
        }
        let message = format!("stream \"{}\" has been reversed already", forward.stream);
        let [run, verify] = ["run", "verify"].map(|command| self.name_command(command));
        Err(Stop::new(StopKind::Usage, message).hint(format!(
            "Remove what is left of it with `walbraid teardown --yes`. Start the reverse stream \
             with `{run}`, and compare the servers with `{verify}`."
        )))
    }

    /// Tries everything that can be rolled back, and returns the errors.
    pub(super) async fn rehearse(&self, forward: &Config, old: &Session) -> Vec<Stop> {
        let mut findings = Vec::new();
        let outcome = Box::pin(self.examine(forward, old, &mut findings)).await;
        list_problems(&findings, outcome.err())
    }

    async fn examine(
        &self,
        forward: &Config,
        old: &Session,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Stop> {
        let config = &self.config;
        let new = session::primary(config, APPLICATION).await?;
        writers::require_whole_tables(forward, old, &new).await?;
        let set_up = subscriber::look(config, old, findings).await?;
        let slot = slot::inspect(&new, &config.producer.publisher.slot).await;
        let has_slot = slot.or_stop("subscriber")?.is_some()
            && !stream_slot::is_adoptable(config, &new).await?;
        self.refuse_leftovers(set_up, has_slot)?;
        let facts = facts::facts(&new).await.or_stop("subscriber")?;
        facts::require_usable(&facts, &config.producer.publisher)?;
        session::identify(config).await?;
        self.publish(forward, old, &new).await?;
        findings.extend(tables::look(config, &new).await?);
        if config.consumer_options.replicates_ddl {
            let missing = MissingDdlPrivileges::read(config, Some(&new), old).await?;
            findings.extend(missing.grants);
            findings.extend(merge_unowned(&missing.ownership));
        }
        new.batch_execute("ROLLBACK").await.or_stop("subscriber")
    }

    fn refuse_leftovers(&self, set_up: SetUp, has_slot: bool) -> Result<(), Stop> {
        let file = shell_word(&self.file.to_string_lossy());
        let has_stream = has_slot || !matches!(set_up, SetUp::No | SetUp::Unknown);
        let exists = format!("stream \"{}\" or its slot exists", self.config.stream);
        let (message, hint) = match (has_stream, self.file.symlink_metadata().is_ok()) {
            (false, false) => return Ok(()),
            (false, true) => (
                format!("file \"{}\" exists", self.file.display()),
                "Remove it, or name another with --reverse=FILE.".to_owned(),
            ),
            (true, true) => {
                let teardown = self.name_command("teardown --yes");
                let command = format!("{teardown} && rm {file}");
                (
                    exists,
                    format!("If an interrupted cutover left it, run `{command}`."),
                )
            }
            (true, false) => {
                let hint = "Omit --reverse, or first tear that stream down for each of its \
                            subscribers, with their own configurations.";
                (exists, hint.to_owned())
            }
        };
        Err(Stop::new(StopKind::Usage, message).hint(hint))
    }

    /// Gives the new publisher a publication and a capture, in a transaction that stays open.
    async fn publish(&self, forward: &Config, old: &Session, new: &Session) -> Result<(), Stop> {
        let (config, scope) = (&self.config, PublishedScope::read(forward, old).await?);
        let statements = self.choose_statements(&scope, new).await?;
        let statements = locks::run_giving_way(&statements, SCHEMA_CHANGES);
        let begun = new
            .batch_execute(&format!("BEGIN READ WRITE;\n{statements}"))
            .await;
        begun.or_stop("subscriber")?;
        // An earlier release's function installs that release's capture, which works. So does
        // one with the export's earlier filters, which `check` reports.
        let harmless = [CaptureDefect::Outdated, CaptureDefect::OtherWholeRowRule];
        let defect = capture::find_defect(config, new).await?;
        if let Some(defect) = defect.filter(|one| !harmless.contains(one)) {
            let message = format!("its DDL capture {}", defect.describe());
            return Err(Stop::new(StopKind::MissingRight, message));
        }
        let tables = copy_targets::replicated(config, new).await?;
        let only_in = |one: &[TableName], other: &[TableName]| {
            let only = one
                .iter()
                .filter(|table| other.binary_search(*table).is_err());
            Vec::from_iter(only.map(ToString::to_string))
        };
        let differing = [
            only_in(&scope.tables, &tables),
            only_in(&tables, &scope.tables),
        ]
        .concat();
        if differing.is_empty() {
            return Ok(());
        }
        let name = config.producer.publisher.publications.concat();
        let message = format!("only one direction would publish {}", list(&differing));
        Err(Stop::new(StopKind::Publication, message).hint(format!(
            "Give publication \"{name}\" on the subscriber the same tables as the publisher's."
        )))
    }

    /// Gives the tables that `publish` will publish the identities they need, one at a time.
    async fn set_identities(
        &self,
        forward: &Config,
        old: &Session,
        new: &Session,
    ) -> Result<(), Stop> {
        if !keyless::changes_identities(&self.config) {
            return Ok(());
        }
        let scope = PublishedScope::read(forward, old).await?;
        let statements = self.choose_statements(&scope, new).await?;
        match keyless::prepare_publishing(new, &self.config, &statements).await? {
            Some(refusal) => {
                Err(Stop::new(StopKind::MissingRight, refusal).hint(ASK_ADMINISTRATOR))
            }
            None => Ok(()),
        }
    }

    /// The administrator's function, or else the same statements as walbraid's role.
    async fn choose_statements(
        &self,
        scope: &PublishedScope,
        new: &Session,
    ) -> Result<String, Stop> {
        let config = &self.config;
        let found = new
            .query(HAS_FUNCTION, &[&REVERSE_SCHEMA, &config.stream])
            .await;
        if !found.or_stop("subscriber")?.is_empty() {
            return Ok(format!("SELECT {}", reverse::name_function(config)));
        }
        let (settings, mut statements) = (&config.producer.publisher, String::new());
        let facts = facts::facts(new).await.or_stop("subscriber")?;
        let existing = published::existing(new, &facts, &settings.publications).await;
        if existing.or_stop("subscriber")?.is_empty() {
            let mut request = SqlRequest::default();
            request.schemas.clone_from(&scope.schemas);
            (request.schemas).extend(scope.tables.iter().map(|table| table.schema.clone()));
            request.schemas.sort();
            request.schemas.dedup();
            request.is_whole = scope.has_all_tables;
            statements += &publication::statements(config, &request, settings.publications.first());
        }
        if capture::find_defect(config, new).await?.is_some() {
            statements += &capture::build_script(config, settings.connect.user());
        }
        Ok(statements)
    }

    /// Comes first, so that `teardown` can remove whatever an interrupted cutover leaves.
    pub(super) fn create_file(&self) -> Result<(), Stop> {
        self.write_file(&self.config.given, true)
    }

    fn write_file(&self, keys: &ConfigDraft, is_new: bool) -> Result<(), Stop> {
        let mut request = SqlRequest::default();
        request.reverse_of.clone_from(&self.forward_file);
        let (comment, keys) = (request.to_comment(), keys.to_toml());
        let text = format!("# Written by walbraid cutover --reverse.\n{comment}\n{keys}");
        let mut options = File::options();
        options.write(true).create_new(is_new).mode(0o600);
        let written = options.open(&self.file).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        written.map_err(|error| {
            let message = format!("cannot write \"{}\": {error}", self.file.display());
            Stop::new(StopKind::Usage, message).hint("Name another file with --reverse=FILE.")
        })
    }

    /// Sets the stream up, and returns the errors that `check` then finds.
    pub(super) async fn set_up(
        &self,
        forward: &Config,
        old: &Session,
        operator: &'static dyn Operator,
    ) -> Result<Vec<Stop>, Stop> {
        let config = &self.config;
        let new = session::primary(config, APPLICATION).await?;
        self.set_identities(forward, old, &new).await?;
        self.publish(forward, old, &new).await?;
        new.batch_execute("COMMIT").await.or_stop("subscriber")?;
        operator.report(&format!(
            "creating  stream \"{}\", for which the servers change places",
            config.stream
        ));
        let options = SetupArgs {
            is_reversal: true,
            ..SetupArgs::default()
        };
        Box::pin(setup::set_up_stream(config, &options, operator)).await?;
        let writer = session::writing_subscriber(config, APPLICATION).await?;
        streams::record_reversal(&writer, &config.stream).await?;
        if config.export.is_some() {
            // With a start LSN, an export continues topics that have events.
            let mut keys = config.given.clone();
            let start_lsn = streams::require(old, &config.stream).await?.start_lsn;
            keys.set("export.start_lsn", start_lsn.to_string());
            self.write_file(&keys, false)?;
        }
        let (findings, _) = Box::pin(check::examine(config)).await;
        Ok(list_problems(&findings, None))
    }

    /// Removes the stream and its file. The publication and the capture stay for the next attempt.
    pub(super) async fn remove(&self, operator: &dyn Operator) -> Result<(), Stop> {
        let (options, mut report) = (TeardownArgs::of_reversal(), TeardownReport::default());
        let removal = teardown::tear_down(&self.config, &options, OnLoss::Ignore, &mut report);
        if let Err(stop) = Box::pin(removal).await {
            let teardown = self.name_command("teardown --yes");
            operator.report(&format!(
                "kept      the reverse stream; remove it with `{teardown}`"
            ));
            return Err(stop);
        }
        let _ = fs::remove_file(&self.file);
        operator.report("removed   the reverse stream again");
        Ok(())
    }
}

/// One error for the tables that the role does not own. init's scripts change no owner.
fn merge_unowned(findings: &[Finding]) -> Option<Finding> {
    let stops = findings.iter().filter_map(Finding::stop);
    let messages = Vec::from_iter(stops.map(|stop| &stop.message));
    let stop = Stop::new(StopKind::SubscriberShape, list(&messages)).hint(CHANGE_OWNER);
    Some(Finding::error(&findings.first()?.subject, stop))
}

/// The errors, with one entry for all missing privileges. Their own hints are for other commands.
fn list_problems(findings: &[Finding], last: Option<Stop>) -> Vec<Stop> {
    let all = findings
        .iter()
        .filter_map(Finding::stop)
        .cloned()
        .chain(last);
    let (privileges, mut problems): (Vec<_>, Vec<_>) =
        all.partition(|stop| stop.kind == StopKind::MissingRight);
    if !privileges.is_empty() {
        let messages = Vec::from_iter(privileges.iter().map(|stop| &stop.message));
        problems.push(Stop::new(StopKind::MissingRight, list(&messages)).hint(ASK_ADMINISTRATOR));
    }
    problems
}
