//! Reports each line of a cutover only once, although its checks are repeated.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use futures_util::future::BoxFuture;

use crate::operator::{Operator, ProgressDisplay};

pub(super) struct DistinctReporter {
    operator: &'static dyn Operator,
    reported: Mutex<BTreeSet<String>>,
}

impl DistinctReporter {
    /// The result lives as long as the command's process.
    pub(super) fn wrap(operator: &'static dyn Operator) -> &'static dyn Operator {
        let reported = Mutex::default();
        Box::leak(Box::new(Self { operator, reported }))
    }
}

impl Operator for DistinctReporter {
    fn report(&self, line: &str) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.insert(line.to_owned()) {
            self.operator.report(line);
        }
    }

    fn show_statement(&self, sql: &str) {
        self.operator.show_statement(sql);
    }

    fn offer_script(&self, script: &str) {
        self.operator.offer_script(script);
    }

    fn start_progress(&self, label: &'static str) -> Box<dyn ProgressDisplay> {
        self.operator.start_progress(label)
    }

    fn ask(&self, question: String) -> BoxFuture<'static, Option<bool>> {
        self.operator.ask(question)
    }
}
