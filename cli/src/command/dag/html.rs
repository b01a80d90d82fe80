//! A recording as a page of its own: no other file, no address, no row of a table is in it.
//!
//! The lanes are an inline SVG, the units a table below; pointing at a unit marks it, what it waits
//! for, and what waits for it. Colours follow what the reader's browser prefers. Everything that
//! came from a database is escaped.

use std::fmt::Write;

use walbraid_subscriber::diagnostics::recording::{Recording, Unit};

use super::timeline::{AttemptOutcome, TimelineBar, TimelineBars};
use super::{RecordedLane, text};

/// Width of the lanes, pixels.
const WIDTH: f64 = 1_600.0;

/// Left of the lanes stand the workers.
const LEFT: f64 = 80.0;

/// Height of a lane, and of the bar in it.
const LANE: f64 = 52.0;
const BAR: f64 = 32.0;

/// Distances from the top of a bar. Edges attach below the number, so that it stays legible.
const NUMBER_Y: f64 = 14.0;
const EDGE_Y: f64 = 24.0;

/// The smallest bar that can be seen, and the smallest that holds a number.
const SEEN: f64 = 3.0;
const NUMBERED: f64 = 22.0;

/// The space between consecutive bars.
const GAP: f64 = 1.5;

/// Continues a path that ends pointing right.
const ARROWHEAD: &str = "m-6 -4 l6 4 l-6 4";

const STYLE: &str = "
:root { color-scheme: light dark; --ground: #fff; --text: #1c1f24; --quiet: #6a727d;
  --line: #d5d9df; --run: #2f6fde; --turn: #9dbdf2; --undone: #d9480f; --open: #8a8f98;
  --late: #8250df; --edge: #24292f; --mark: #e3a008; }
@media (prefers-color-scheme: dark) { :root { --ground: #14171b; --text: #e4e7eb; --quiet: #97a0ab;
  --line: #343a42; --run: #5b93f5; --turn: #2f4f85; --undone: #f2733a; --open: #6a727d;
  --late: #c297ff; --edge: #e4e7eb; --mark: #f5c542; } }
body { margin: 24px; background: var(--ground); color: var(--text);
  font: 14px/1.5 system-ui, sans-serif; }
h1 { font-size: 20px; } h2 { font-size: 16px; margin-top: 32px; }
p, .quiet { color: var(--quiet); }
.lanes { overflow-x: auto; border: 1px solid var(--line); border-radius: 6px; margin: 16px 0; }
svg { display: block; width: 100%; min-width: 1100px; height: auto; }
svg text { fill: var(--text); font: 12px system-ui, sans-serif; }
svg .name { fill: var(--quiet); } svg .rule { stroke: var(--line); }
.run { fill: var(--run); } .turn { fill: var(--turn); } .undone { fill: var(--undone); }
.open { fill: var(--open); } svg .number { fill: var(--ground); pointer-events: none; }
.late { fill: var(--late); } .key.late { background: var(--late); }
.edge { fill: none; stroke: var(--edge); stroke-width: 1.4; opacity: .9; }
.marked rect { stroke: var(--mark); stroke-width: 3; }
.edge.marked { stroke: var(--mark); stroke-width: 2.5; opacity: 1; }
table { border-collapse: collapse; width: 100%; } tr.marked { outline: 2px solid var(--mark); }
th, td { text-align: left; vertical-align: top; padding: 4px 10px 4px 0;
  border-bottom: 1px solid var(--line); }
.key { display: inline-block; width: 12px; height: 12px; border-radius: 2px; margin: 0 4px 0 12px; }
.key.run { background: var(--run); } .key.turn { background: var(--turn); }
.key.undone { background: var(--undone); } .key.open { background: var(--open); }
";

const SCRIPT: &str = include_str!("highlight.js");

/// The page.
pub(super) fn page(stream: &str, lanes: &[RecordedLane], notes: &[String]) -> String {
    let name = escape(stream);
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <title>{name}: transactions</title>\n<style>{STYLE}</style>\n\
         <h1>Stream {name}</h1>\n"
    );
    for note in notes {
        let _ = writeln!(page, "<p>{}</p>", escape(note));
    }
    for RecordedLane { lane, recording } in lanes {
        let _ = write!(page, "<section>\n<h2>Lane {lane}</h2>\n");
        section(recording, &mut page);
        page.push_str("</section>\n");
    }
    let _ = write!(page, "<script>{SCRIPT}</script>\n</html>\n");
    page
}

/// Text that may stand anywhere in the page.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

fn section(recording: &Recording, page: &mut String) {
    let _ = writeln!(page, "<p>{}.</p>", escape(&text::sum(recording)));
    if let Some(lanes) = TimelineBars::of(recording) {
        page.push_str(
            "<p><span class=\"key run\"></span>statements<span class=\"key late\"></span>late \
             changes<span class=\"key turn\"></span>waits or \
             commits<span class=\"key undone\"></span>rolled back and \
             retried<span class=\"key open\"></span>open at the end</p>\n",
        );
        drawing(recording, &lanes, page);
    }
    if !recording.units.is_empty() {
        table(recording, page);
    }
}

fn x(lanes: &TimelineBars, ms: u64) -> f64 {
    LEFT + lanes.place(ms) * (WIDTH - LEFT - 40.0)
}

fn y(worker: usize) -> f64 {
    worker as f64 * LANE + (LANE - BAR) / 2.0
}

fn drawing(recording: &Recording, lanes: &TimelineBars, page: &mut String) {
    let bottom = lanes.workers as f64 * LANE;
    let height = bottom + 24.0;
    let _ = writeln!(
        page,
        "<div class=\"lanes\"><svg width=\"{WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"worker lanes over time\">"
    );
    for worker in 0..lanes.workers {
        let middle = y(worker) + BAR / 2.0;
        let _ = writeln!(
            page,
            "<line class=\"rule\" x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{middle}\" y2=\"{middle}\"/>\
             <text class=\"name\" x=\"8\" y=\"{}\">worker {worker}</text>",
            middle + 4.0
        );
    }
    axis(lanes, bottom, page);
    for bar in &lanes.bars {
        let unit = recording.units.iter().find(|unit| unit.unit == bar.unit);
        crate::command::dag::html::bar(bar, unit, lanes, page);
    }
    edges(recording, lanes, page);
    page.push_str("</svg></div>\n");
}

/// Up to eleven labels with grid lines, at multiples of 1, 2 or 5 times a power of ten.
fn axis(lanes: &TimelineBars, bottom: f64, page: &mut String) {
    let span = lanes.to_ms.saturating_sub(lanes.from_ms);
    let mut steps = (0..19).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    let step = steps.find(|step| span / step <= 10).unwrap_or(span);
    for tick in lanes.from_ms.div_ceil(step)..=lanes.to_ms / step {
        let ms = tick * step;
        let at = x(lanes, ms);
        let _ = writeln!(
            page,
            "<line class=\"rule\" x1=\"{at:.1}\" x2=\"{at:.1}\" y1=\"0\" y2=\"{bottom}\"/>\
             <text class=\"name\" x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\">{ms} ms</text>",
            bottom + 16.0
        );
    }
}

/// From the end of the earlier unit to the late changes of the later one, or else to its start.
fn edges(recording: &Recording, lanes: &TimelineBars, page: &mut String) {
    let last = |unit: usize| lanes.bars.iter().rfind(|bar| bar.unit == unit);
    for unit in &recording.units {
        for edge in &unit.edges {
            let (Some(before), Some(to)) = (edge.unit, last(unit.unit)) else {
                continue;
            };
            let Some(from) = last(before) else {
                continue;
            };
            let (x1, y1) = (x(lanes, from.to_ms), y(from.worker) + EDGE_Y);
            let to_ms = if to.has_late_part() {
                to.resumed_ms
            } else {
                to.from_ms
            };
            let (x2, y2) = (x(lanes, to_ms), y(to.worker) + EDGE_Y);
            let bend = ((x2 - x1).abs() / 2.0).max(16.0);
            let key = edge.key.as_deref().unwrap_or("order");
            let _ = writeln!(
                page,
                "<path class=\"edge\" data-from=\"{before}\" data-to=\"{}\" d=\"M{x1:.1} {y1} \
                 C{:.1} {y1} {:.1} {y2} {x2:.1} {y2} {ARROWHEAD}\">\
                 <title>{} waits for {before}: {}</title></path>",
                unit.unit,
                x1 + bend,
                x2 - bend,
                unit.unit,
                escape(key)
            );
        }
    }
}

fn bar(bar: &TimelineBar, unit: Option<&Unit>, lanes: &TimelineBars, page: &mut String) {
    let (from, top) = (x(lanes, bar.from_ms), y(bar.worker));
    let to = (x(lanes, bar.to_ms) - GAP).max(from + SEEN);
    let [paused, resumed, counted] =
        [bar.paused_ms, bar.resumed_ms, bar.counted_ms].map(|ms| x(lanes, ms).clamp(from, to));
    let number = bar.unit;
    let what = unit.map(text::transactions).unwrap_or_default();
    let _ = write!(
        page,
        "<g data-unit=\"{number}\"><title>{number}: {}, {} to {} ms</title>",
        escape(&what),
        bar.from_ms,
        bar.to_ms
    );
    let pieces: &[_] = match bar.outcome {
        AttemptOutcome::Committed => &[
            ("run", from, paused),
            ("turn", paused, to),
            ("late", resumed, counted),
        ],
        AttemptOutcome::Undone => &[("undone", from, to)],
        AttemptOutcome::Open => &[("open", from, to)],
    };
    for (class, from, to) in pieces.iter().filter(|(_, from, to)| to > from) {
        let _ = write!(
            page,
            "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{top}\" width=\"{:.1}\" \
             height=\"{BAR}\"/>",
            to - from
        );
    }
    if to - from >= NUMBERED {
        let _ = write!(
            page,
            "<text class=\"number\" x=\"{:.1}\" y=\"{}\">{number}</text>",
            from + 4.0,
            top + NUMBER_Y
        );
    }
    page.push_str("</g>\n");
}

fn table(recording: &Recording, page: &mut String) {
    page.push_str(
        "<table>\n\
         <tr><th>unit<th>dependency<th>transactions<th>changes<th>waits for<th>attempts</tr>\n",
    );
    let lines = |lines: Vec<String>| {
        let escaped: Vec<String> = lines.iter().map(|line| escape(line)).collect();
        escaped.join("<br>")
    };
    for unit in &recording.units {
        let mut attempts: Vec<String> = unit.attempts.iter().map(text::attempt).collect();
        if unit.split {
            attempts.push("failed as a group; its transactions are retried one by one".to_owned());
        }
        let _ = writeln!(
            page,
            "<tr data-unit=\"{0}\"><td>{0}<td>{1}<td>{2}<td>{3} <span class=\"quiet\">{4}</span>\
             <td>{5}<td>{6}</tr>",
            unit.unit,
            escape(&unit.dependence),
            escape(&text::transactions(unit)),
            unit.changes,
            escape(&unit.tables.join(", ")),
            lines(
                text::list_late_keys(unit)
                    .chain(text::edges(unit))
                    .collect()
            ),
            lines(attempts)
        );
    }
    page.push_str("</table>\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::dag::tests::{idle, recorded};

    #[test]
    fn the_page_needs_nothing_else() {
        let page = page("shop", &[recorded()], &[]);
        for outside in ["http", "//", "src=", "href=", "url(", "@import", "<link"] {
            assert!(!page.contains(outside), "{outside} is in the page");
        }
    }

    #[test]
    fn names_are_escaped_everywhere() {
        let evil = "<script>alert(\"&'\")</script>";
        let mut recorded = recorded();
        for unit in &mut recorded.recording.units {
            unit.tables = vec![evil.to_owned()];
            unit.dependence = evil.to_owned();
            for edge in &mut unit.edges {
                edge.key = Some(evil.to_owned());
            }
            for late in &mut unit.late_keys {
                late.key = evil.to_owned();
            }
            for attempt in &mut unit.attempts {
                attempt.cause = Some(evil.to_owned());
            }
        }
        let page = page(evil, &[recorded], &[evil.to_owned()]);
        assert!(!page.contains("<script>alert"), "a name is not escaped");
        assert!(page.contains("&lt;script&gt;alert(&quot;&amp;&#39;&quot;)&lt;/script&gt;"));
        assert_eq!(page.matches("<script>").count(), 1);
    }

    #[test]
    fn every_attempt_has_a_bar_and_every_known_edge_a_line() {
        let page = page("shop", &[recorded()], &[]);
        assert_eq!(page.matches("<g data-unit=").count(), 4);
        assert_eq!(page.matches("<path class=\"edge\"").count(), 1);
        assert!(page.contains("data-from=\"1\" data-to=\"2\""));
        assert_eq!(page.matches("<rect class=\"undone\"").count(), 1);
        assert_eq!(page.matches("<rect class=\"late\"").count(), 1);
        assert!(page.contains("prefers-color-scheme: dark"));
    }

    #[test]
    fn edges_are_arrows_in_front_of_the_bars_and_the_axis_has_several_labels() {
        let page = page("shop", &[recorded()], &[]);
        assert!(page.find(ARROWHEAD).unwrap() > page.rfind("<rect").unwrap());
        assert!((4..=11).contains(&page.matches(" ms</text>").count()));
    }

    #[test]
    fn a_page_of_an_idle_lane_says_so() {
        let page = page("shop", &[idle()], &[]);
        assert!(
            page.contains("<p>nothing happened for 10000 ms; the lane is idle or blocked.</p>")
        );
        assert!(!page.contains("<svg"));
    }
}
