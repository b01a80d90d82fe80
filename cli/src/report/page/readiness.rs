//! Decides whether a process is ready: each of its parts works or stands by.
//!
//! A standby is ready, because a rolling update would otherwise wait for it for ever. Lag does not
//! count, and neither does an export beside a producer, whose error ends only the export.

/// A pipeline on which a process's readiness can depend.
#[derive(Clone, Copy)]
pub(crate) enum ProcessPart {
    Producer,
    Consumer,
    Exporter,
}

type ReadinessProbe = Box<dyn Fn() -> bool + Send + Sync>;

/// The parts that must be ready.
#[derive(Default)]
pub(crate) struct ProcessReadiness(Vec<(ProcessPart, ReadinessProbe)>);

impl ProcessReadiness {
    pub(crate) fn require_part(
        &mut self,
        part: ProcessPart,
        is_ready: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        self.0.push((part, Box::new(is_ready)));
    }

    /// Describes the first part that is not ready.
    pub(super) fn find_unready_part(&self) -> Option<&'static str> {
        let (part, _) = self.0.iter().find(|(_, is_ready)| !is_ready())?;
        Some(match part {
            ProcessPart::Producer => "the producer is neither streaming nor standing by",
            ProcessPart::Consumer => "the consumer is neither applying a lane nor standing by",
            ProcessPart::Exporter => "the exporter is neither exporting nor standing by",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ready_if_each_part_works_or_stands_by() {
        let mut readiness = ProcessReadiness::default();
        readiness.require_part(ProcessPart::Producer, || true);
        assert_eq!(readiness.find_unready_part(), None);
        readiness.require_part(ProcessPart::Consumer, || false);
        assert!(readiness.find_unready_part().unwrap().contains("consumer"));
    }
}
