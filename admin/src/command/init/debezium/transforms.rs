//! Translates the chain of transformations. Only those that the export has built in can pass.

use super::flatten::translate_flatten;
use super::outbox::{translate_message_decoder, translate_outbox};
use super::routes::{translate_regex_router, translate_table_router};
use super::translation::{ConnectorTranslation, split_list};

/// The order in which the export applies its equivalents.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum TransformKind {
    MessageDecoder,
    Outbox,
    TableRouter,
    Flatten,
    /// It reads only the topic's name, so it can also precede `Flatten`.
    RegexRouter,
}

pub(super) fn translate_transforms(work: &mut ConnectorTranslation) {
    let chain = work.read("transforms").unwrap_or_default();
    let mut earlier: Vec<TransformKind> = Vec::new();
    for alias in split_list(&chain) {
        let start = format!("transforms.{alias}.");
        let class = format!("{start}type");
        let kind = work.read(&class).and_then(|name| find_kind(&name));
        let Some(kind) = kind.filter(|kind| earlier.iter().all(|one| may_precede(*one, *kind)))
        else {
            let reason = if kind.is_some() {
                "the export cannot apply it after the preceding transformations"
            } else {
                "walbraid has no such transformation"
            };
            work.block(
                &class,
                &format!("{reason}. Apply it in the readers, and remove it from \"transforms\""),
            );
            for name in work.list_open(&start) {
                work.dismiss(&name, "it belongs to a transformation that is a blocker");
            }
            continue;
        };
        earlier.push(kind);
        match kind {
            TransformKind::MessageDecoder => translate_message_decoder(work, &start),
            TransformKind::Outbox => translate_outbox(work, &start),
            TransformKind::TableRouter => translate_table_router(work, &start),
            TransformKind::Flatten => translate_flatten(work, &start),
            TransformKind::RegexRouter => translate_regex_router(work, &start),
        }
        work.require_value(&format!("{start}negate"), &["false"]);
        for name in work.list_open(&start) {
            if work.read(&name).is_some() {
                work.block(&name, "walbraid has no equivalent of this option");
            }
        }
    }
    if earlier.contains(&TransformKind::MessageDecoder) && !earlier.contains(&TransformKind::Outbox)
    {
        work.block(
            "transforms",
            "walbraid decodes messages only for the outbox router",
        );
    }
    for name in ["transforms", "predicates"] {
        work.dismiss(name, "it only lists names");
        for unused in work.list_open(&format!("{name}.")) {
            work.dismiss(&unused, "no translated transformation uses it");
        }
    }
}

fn find_kind(class: &str) -> Option<TransformKind> {
    Some(match class {
        "io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent" => {
            TransformKind::MessageDecoder
        }
        "io.debezium.transforms.outbox.EventRouter" => TransformKind::Outbox,
        "io.debezium.transforms.ByLogicalTableRouter"
        | "io.debezium.transforms.ToLogicalTopicRouter" => TransformKind::TableRouter,
        "io.debezium.transforms.ExtractNewRecordState"
        | "io.debezium.transforms.UnwrapFromEnvelope" => TransformKind::Flatten,
        "org.apache.kafka.connect.transforms.RegexRouter" => TransformKind::RegexRouter,
        _ => return None,
    })
}

fn may_precede(first: TransformKind, second: TransformKind) -> bool {
    match (first, second) {
        (TransformKind::RegexRouter, TransformKind::Flatten) => true,
        (TransformKind::TableRouter, TransformKind::RegexRouter) => false,
        _ => first < second,
    }
}
