//! The figures of one size, and their comparison with the limits.

use crate::machine::Usage;

/// The limit of a figure at the larger size.
#[derive(Clone, Copy)]
pub(super) enum FigureLimit {
    /// At most this many times the figure of the smaller size.
    Growth(f64),
    Ceiling(f64),
}

/// Named figures, in the order in which they were measured.
#[derive(Default)]
pub(super) struct FigureSet(Vec<(String, FigureLimit, f64)>);

impl FigureSet {
    pub(super) fn add(&mut self, name: &str, limit: FigureLimit, value: f64) {
        println!("{name}: {value:.2}");
        self.0.push((name.to_owned(), limit, value));
    }

    /// Adds the CPU time of both database servers and walbraid together.
    pub(super) fn add_cpu(&mut self, name: &str, limit: FigureLimit, usage: &Usage) {
        println!("{name}: {usage}");
        let seconds = usage.named.iter().map(|(_, seconds)| seconds).sum();
        self.0.push((format!("{name}, CPU s"), limit, seconds));
    }

    /// Prints each figure beside that of the smaller size, and returns whether each limit holds.
    pub(super) fn compare_with(&self, small: &Self) -> Vec<bool> {
        let compare = |(name, limit, value): &(String, FigureLimit, f64)| {
            let before = small.0.iter().find(|figure| figure.0 == *name);
            let before = before.map(|figure| figure.2);
            let (judged, most, unit) = match *limit {
                FigureLimit::Growth(most) => (value / before.unwrap(), most, "×"),
                FigureLimit::Ceiling(most) => (*value, most, ""),
            };
            let holds = judged <= most;
            println!(
                "{name:<48}{:>10}{value:>10.2}  {judged:.2}{unit} (limit {most}{unit}){}",
                before.map_or_else(String::new, |before| format!("{before:.2}")),
                if holds { "" } else { "  MISSED" }
            );
            holds
        };
        self.0.iter().map(compare).collect()
    }
}
