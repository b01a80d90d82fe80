//! The pipelines of a process. It is ready if each of them works or stands by.
//!
//! A standby is ready, because a rolling update would otherwise wait for it for ever. Lag does not
//! count, and neither does an export beside a producer, whose error ends only the export.

use walbraid_schemas::process::sample::PipelineSample;

type PipelineProbe = Box<dyn Fn() -> PipelineSample + Send + Sync>;

/// A probe for each pipeline that the process runs.
#[derive(Default)]
pub(crate) struct ProcessParts {
    pub(crate) producer: Option<PipelineProbe>,
    pub(crate) consumer: Option<PipelineProbe>,
    pub(crate) exporter: Option<PipelineProbe>,
}

impl ProcessParts {
    /// Describes the first part that is not ready.
    pub(super) fn find_unready_part(&self) -> Option<&'static str> {
        let is_unready =
            |part: &Option<PipelineProbe>| part.as_ref().is_some_and(|probe| !probe().is_ready);
        if is_unready(&self.producer) {
            Some("the producer is neither streaming nor standing by")
        } else if is_unready(&self.consumer) {
            Some("the consumer is neither applying a lane nor standing by")
        } else if self.producer.is_none() && is_unready(&self.exporter) {
            Some("the exporter is neither exporting nor standing by")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ready_if_each_part_works_or_stands_by() {
        let probe = |is_ready| -> PipelineProbe {
            Box::new(move || PipelineSample {
                is_ready,
                ..PipelineSample::default()
            })
        };
        for (producer, consumer, exporter, unready) in [
            (Some(true), None, None, None),
            (Some(true), Some(false), None, Some("consumer")),
            (Some(true), None, Some(false), None),
            (None, None, Some(false), Some("exporter")),
        ] {
            let parts = ProcessParts {
                producer: producer.map(probe),
                consumer: consumer.map(probe),
                exporter: exporter.map(probe),
            };
            let found = parts.find_unready_part();
            assert_eq!(found.and_then(|text| text.split(' ').nth(1)), unready);
        }
    }
}
