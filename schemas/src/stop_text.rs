//! The text of a [`Stop`](crate::Stop) as releases have fixed it: the only code that reads it.
//!
//! Decide on a stop's kind, or on the facts of a `LaneStop`. The readers here serve released
//! functions, which have only a stop, and the rows and notices that earlier releases wrote. The
//! phrases below must not change, because those releases also read what this one writes.
//!
//! [`render_hint`] adapts a hint to the process that shows it. This module is internal.

use crate::lsn::Lsn;
use crate::notice::{FailedTransaction, Notice, Remedy};

/// Precedes the DETAIL in a lane's row.
pub const BEFORE_DETAIL: &str = "\nDETAIL:  ";
/// Precedes the HINT in a lane's row.
pub const BEFORE_HINT: &str = "\nHINT:  ";

/// Starts the message for a password or token that Kafka refuses.
pub const KAFKA_LOGIN: &str = "Kafka authentication failed";
/// Starts the message for a password or token that the registry refuses.
pub const REGISTRY_LOGIN: &str = "schema registry authentication failed";

/// Ends the hint for a table copy that the producer does not try again.
pub const COPY_STOPPED: &str = "The copy is stopped until the producer is restarted.";

const BEFORE_OFFSET: &str = "cannot read the record batch at offset ";
const BEFORE_PARTITION: &str = " of partition ";
const BEFORE_TOPIC: &str = " of topic ";

const BEFORE_XID: &str = "\": transaction ";
const BEFORE_END_LSN: &str = ", finished at ";
const BEFORE_CAUSE: &str = ", cannot be applied: ";

const BEFORE_SKIPPED_XID: &str = "To discard transaction ";
const BEFORE_SKIPPED_LSN: &str = ", run: walbraid skip --lsn ";

/// The ways in which hints ask for a restart, and what takes their place. Some of these hints come
/// from released SQL functions.
const RESTART_CLAUSES: [(&str, &str); 4] = [
    (" Then restart the consumer.", ""),
    (", restart the consumer,", ","),
    (", and restart the consumer", ""),
    (" and restart the consumer", ""),
];

/// It stays in the lane's row, so it must also be true once the consumer is gone.
const RETRY_NOTE: &str = "A running consumer retries by itself, but reads its configuration only \
                          at startup.";

/// The texts that precede a command. "The walbraid schema" is none.
const COMMAND_LEADS: [&str; 6] = ["`", "\"", ": ", "run ", "Run ", "with "];

/// The words for a script of `init` in a hint. A process that finds the file names it instead.
pub fn name_init_script(server: &str) -> String {
    format!("init's script for the {server}")
}

/// The circumstances in which a hint is shown.
#[derive(Clone, Debug, Default)]
pub struct HintContext {
    /// The consumer retries after the error, so nobody has to restart it.
    pub is_retried: bool,
    /// The configuration's path as a shell word, and the commands that must be given it.
    pub config: Option<(String, Vec<String>)>,
}

/// Adapts a hint. The consumer knows whether it retries, and the process that prints the hint knows
/// its configuration, so each renders it with its own part of the context.
pub fn render_hint(hint: &str, context: &HintContext) -> String {
    let mut hint = hint.to_owned();
    if context.is_retried {
        for (clause, replacement) in RESTART_CLAUSES {
            hint = hint.replace(clause, replacement);
        }
        // The skip command stays last, so that it can be copied.
        let (remedy, offer) = hint.split_at(hint.rfind(BEFORE_SKIPPED_XID).unwrap_or(hint.len()));
        let retried = format!("{} {RETRY_NOTE} {offer}", remedy.trim_end());
        hint = retried.trim().to_owned();
    }
    let Some((path, commands)) = &context.config else {
        return hint;
    };
    let mut pieces = hint.split("walbraid ");
    let mut rendered = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let mut words = piece.split(|one: char| one != '-' && !one.is_ascii_lowercase());
        let word = words.next().unwrap_or_default();
        let is_command = commands.iter().any(|command| command == word)
            && COMMAND_LEADS.iter().any(|lead| rendered.ends_with(lead));
        rendered.push_str("walbraid ");
        if is_command {
            rendered.extend(["--config ", path.as_str(), " "]);
        }
        rendered.push_str(piece);
    }
    rendered
}

/// The message, the DETAIL and the HINT in a lane's row.
pub fn split_reason(text: &str) -> (&str, Option<&str>, Option<&str>) {
    let (rest, hint) = text.split_once(BEFORE_HINT).unzip();
    let text = rest.unwrap_or(text);
    let (message, detail) = text.split_once(BEFORE_DETAIL).unzip();
    (message.unwrap_or(text), detail, hint)
}

/// The remedy of a lane's row or of a notice that is older than the column or header for it.
pub fn read_remedy(hint: Option<&str>) -> Remedy {
    match hint {
        Some(hint) if hint.contains("walbraid resync --all") => Remedy::RecreateStream,
        _ => Remedy::Other,
    }
}

impl Remedy {
    /// The remedy of a notice, given that header. Older producers do not write it.
    pub fn of_notice(notice: &Notice, header: Option<&[u8]>) -> Self {
        match header {
            Some(name) => Self::from_name(name),
            None => read_remedy(notice.hint.as_deref()),
        }
    }
}

/// Whether the hint, or the stored error of a table copy, says that the copy is not tried again.
pub fn is_copy_stopped(text: &str) -> bool {
    text.ends_with(COPY_STOPPED)
}

/// Whether the message reports a password or token that was refused.
pub fn is_refused_login(message: &str) -> bool {
    message.starts_with(KAFKA_LOGIN) || message.starts_with(REGISTRY_LOGIN)
}

/// The message for a record batch that cannot be read.
pub fn describe_batch(topic: &str, partition: i32, offset: i64, cause: &str) -> String {
    format!(
        "{BEFORE_OFFSET}{offset}{BEFORE_PARTITION}{partition}{BEFORE_TOPIC}\"{topic}\": {cause}"
    )
}

/// The partition and the offset in a message of [`describe_batch`].
pub fn read_batch(message: &str) -> Option<(i32, i64)> {
    let (_, rest) = message.split_once(BEFORE_OFFSET)?;
    let (offset, rest) = rest.split_once(BEFORE_PARTITION)?;
    let (partition, _) = rest.split_once(BEFORE_TOPIC)?;
    Some((partition.parse().ok()?, offset.parse().ok()?))
}

/// The message for a transaction that cannot be applied. The end of a large transaction is known
/// only if it was read before the error came.
pub fn describe_failed_transaction(
    stream: &str,
    transaction: &str,
    end_lsn: Option<Lsn>,
    cause: &str,
) -> String {
    let end = end_lsn.map_or_else(String::new, |lsn| format!("{BEFORE_END_LSN}{lsn}"));
    format!("stream \"{stream}\": {transaction}{end}{BEFORE_CAUSE}{cause}")
}

/// The transaction that a message of [`describe_failed_transaction`] or a hint of [`append_skip`]
/// names.
pub fn read_failed_transaction(message: &str, hint: Option<&str>) -> Option<FailedTransaction> {
    let skip = hint.and_then(read_skip);
    let (xid, commit_lsn, end_lsn, cause) = read_transaction_message(message)
        .or_else(|| skip.map(|(xid, commit_lsn)| (xid, commit_lsn, None, message)))?;
    Some(FailedTransaction {
        xid,
        commit_lsn,
        end_lsn,
        is_skippable: skip.is_some(),
        cause: cause.to_owned(),
    })
}

fn read_transaction_message(message: &str) -> Option<(u32, Lsn, Option<Lsn>, &str)> {
    let (name, cause) = message.split_once(BEFORE_CAUSE)?;
    let (xid, rest) = name.split_once(BEFORE_XID)?.1.split_once(',')?;
    let (before, end) = rest.rsplit_once(BEFORE_END_LSN).unzip();
    let commit_lsn = before.unwrap_or(rest).rsplit(' ').next()?.parse().ok()?;
    let end_lsn = end.and_then(|lsn| lsn.parse().ok());
    Some((xid.parse().ok()?, commit_lsn, end_lsn, cause))
}

/// Appends the command that skips a transaction to a hint.
pub fn append_skip(hint: &str, xid: u32, commit_lsn: Lsn) -> String {
    let hint = format!("{hint} {BEFORE_SKIPPED_XID}{xid}{BEFORE_SKIPPED_LSN}{commit_lsn}");
    hint.trim_start().to_owned()
}

/// The xid and the commit LSN in a hint of [`append_skip`].
pub fn read_skip(hint: &str) -> Option<(u32, Lsn)> {
    let (_, command) = hint.rsplit_once(BEFORE_SKIPPED_XID)?;
    let (xid, lsn) = command.split_once(BEFORE_SKIPPED_LSN)?;
    Some((xid.parse().ok()?, lsn.split(' ').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RECREATE_STREAM;

    fn context(is_retried: bool, has_config: bool) -> HintContext {
        let commands = ["schema", "mark-synced", "skip"].map(str::to_owned);
        HintContext {
            is_retried,
            config: has_config.then(|| ("b.toml".to_owned(), commands.to_vec())),
        }
    }

    #[test]
    fn a_retried_hint_loses_its_restart_and_keeps_the_skip_command_last() {
        for (hint, remedy) in [
            ("Fix the cause and restart the consumer.", "Fix the cause."),
            ("Do it, and restart the consumer. See.", "Do it. See."),
            ("Do it. Then restart the consumer.", "Do it."),
            ("Do it, restart the consumer, and see.", "Do it, and see."),
        ] {
            let retried = format!("{remedy} {RETRY_NOTE}");
            assert_eq!(render_hint(hint, &context(false, false)), hint);
            assert_eq!(render_hint(hint, &context(true, false)), retried);
            let offer = append_skip(hint, 7, Lsn(16));
            for (is_retried, has_config, advice, program) in [
                (false, false, hint, "walbraid"),
                (false, true, hint, "walbraid --config b.toml"),
                (true, false, retried.as_str(), "walbraid"),
                (true, true, retried.as_str(), "walbraid --config b.toml"),
            ] {
                assert_eq!(
                    render_hint(&offer, &context(is_retried, has_config)),
                    format!("{advice} To discard transaction 7, run: {program} skip --lsn 0/10")
                );
            }
            let stored = render_hint(&offer, &context(true, false));
            assert_eq!(read_skip(&stored), Some((7, Lsn(16))));
        }
        assert_eq!(render_hint("", &context(true, true)), RETRY_NOTE);
    }

    #[test]
    fn only_commands_get_the_configuration() {
        for (hint, is_command) in [
            ("Run `walbraid schema apply`.", true),
            ("Run walbraid mark-synced.", true),
            ("Or run: walbraid skip --lsn 0/1", true),
            ("Drop the walbraid schema.", false),
            ("See \"walbraid help x\".", false),
            ("Run \"walbraid --config a.toml skip\".", false),
        ] {
            let option = if is_command { "--config b.toml " } else { "" };
            let expected = hint.replace("walbraid ", &format!("walbraid {option}"));
            assert_eq!(render_hint(hint, &context(false, true)), expected);
        }
    }

    #[test]
    fn the_released_phrases_are_written_and_read() {
        let batch = "cannot read the record batch at offset 7 of partition 2 of topic \"t\": bad";
        assert_eq!(describe_batch("t", 2, 7, "bad"), batch);
        assert_eq!(read_batch(&format!("lane 2: {batch}")), Some((2, 7)));
        assert_eq!(read_batch("bad"), None);

        let name = "transaction 7, committed at 0/10";
        let failed = |end_lsn| describe_failed_transaction("s", name, end_lsn, "bad");
        let ended = format!("stream \"s\": {name}, finished at 0/20, cannot be applied: bad");
        assert_eq!(failed(Some(Lsn(32))), ended);
        let offer = append_skip("", 7, Lsn(16));
        for (message, hint, end_lsn) in [
            (ended, None, Some(Lsn(32))),
            (failed(None), Some(offer.as_str()), None),
            ("bad".to_owned(), Some(offer.as_str()), None),
        ] {
            let expected = FailedTransaction {
                xid: 7,
                commit_lsn: Lsn(16),
                end_lsn,
                is_skippable: hint.is_some(),
                cause: "bad".to_owned(),
            };
            assert_eq!(read_failed_transaction(&message, hint), Some(expected));
        }
        assert_eq!(read_failed_transaction("bad", None), None);

        for (hint, remedy) in [
            (Some(RECREATE_STREAM), Remedy::RecreateStream),
            (Some("Run \"walbraid resync t\"."), Remedy::Other),
            (None, Remedy::Other),
        ] {
            assert_eq!(read_remedy(hint), remedy, "{hint:?}");
        }
    }
}
