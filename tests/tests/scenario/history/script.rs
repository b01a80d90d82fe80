//! The script of a history, and its generation from `steps.txt`. A seed always gives the same one.

use std::{fmt, fs};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use walbraid_tests::workspace::root;

use crate::schema_diff::random::choose;

const STEPS_FILE: &str = "tests/tests/scenario/history/steps.txt";
const ROUNDS: usize = 2;
const ROUND_STEPS: usize = 14;

#[derive(Clone)]
pub(super) struct Script(pub(super) Vec<ScriptStep>);

/// Lines of the form `actor: text`, which belong together.
#[derive(Clone)]
pub(super) struct ScriptStep {
    pub(super) lines: Vec<String>,
    pub(super) is_random: bool,
}

impl Script {
    /// The themes that are on lead in turn, so that few seeds cover them all. Others join at
    /// random. The history also has the `wanted` themes, which may be off.
    pub(super) fn generate(seed: u64, wanted: &[&str]) -> Self {
        let mut generator = ScriptGenerator::new(seed, wanted);
        let optional = generator.all.iter().filter(|theme| theme.state == "on");
        let mut optional = Vec::from_iter(optional.map(|theme| theme.name));
        generator.try_add(optional[(seed as usize + optional.len() - 1) % optional.len()]);
        optional.shuffle(&mut generator.random);
        for name in optional {
            if generator.random.random_bool(0.4) {
                generator.try_add(name);
            }
        }
        generator.compose(ROUNDS)
    }

    /// The history of one theme and those that it needs, without its rounds of random steps.
    pub(super) fn outline(theme: &str) -> Self {
        ScriptGenerator::new(0, &[theme]).compose(0)
    }

    pub(super) fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        Self(Vec::from_iter(lines.map(|line| ScriptStep {
            lines: vec![line.to_owned()],
            is_random: false,
        })))
    }
}

impl fmt::Display for Script {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut steps = self.0.iter();
        steps.try_for_each(|step| writeln!(out, "{}", step.lines.join("\n  ")))
    }
}

/// A line of `steps.txt`, with the themes that its history must have, and must not have.
#[derive(Clone)]
struct TemplateLine {
    text: &'static str,
    with: Vec<&'static str>,
    unless: Vec<&'static str>,
}

impl TemplateLine {
    fn parse(line: &'static str) -> Self {
        let (text, condition) = line.trim().split_once(" -- ").unwrap_or((line.trim(), ""));
        let (with, unless) = condition.split_once("unless").unwrap_or((condition, ""));
        Self {
            text,
            with: with.split_whitespace().skip(1).collect(),
            unless: unless.split_whitespace().collect(),
        }
    }

    fn suits(&self, themes: &[&str]) -> bool {
        let has = |name: &&str| themes.contains(name);
        self.with.iter().all(has) && !self.unless.iter().any(has)
    }
}

#[derive(Clone)]
struct StepTemplate {
    section: &'static str,
    /// The choices for `@`.
    tables: &'static str,
    lines: Vec<TemplateLine>,
}

struct HistoryTheme {
    name: &'static str,
    /// `always`, `on` or `off`.
    state: &'static str,
    header: TemplateLine,
    steps: Vec<StepTemplate>,
}

fn parse_themes() -> Vec<HistoryTheme> {
    let (mut themes, mut section, mut tables) = (Vec::<HistoryTheme>::new(), "", "");
    let is_comment = |line: &str| line.is_empty() || line.trim_start().starts_with("--");
    let steps: &str = fs::read_to_string(root().join(STEPS_FILE)).unwrap().leak();
    for text in steps.lines().filter(|line| !is_comment(line)) {
        let line = TemplateLine::parse(text);
        if let Some(header) = line.text.strip_prefix('[') {
            let (name, state) = header.split_once("] ").unwrap();
            themes.push(HistoryTheme {
                name,
                state,
                header: line,
                steps: Vec::new(),
            });
            continue;
        }
        let steps = &mut themes.last_mut().unwrap().steps;
        if text.starts_with("    ") {
            steps.last_mut().unwrap().lines.push(line);
        } else if text.starts_with("  ") {
            steps.push(StepTemplate {
                section,
                tables,
                lines: vec![line],
            });
        } else {
            (section, tables) = line.text.split_once(':').unwrap();
        }
    }
    themes
}

struct ScriptGenerator {
    all: Vec<HistoryTheme>,
    chosen: Vec<&'static str>,
    random: StdRng,
    steps: Vec<ScriptStep>,
}

impl ScriptGenerator {
    fn new(seed: u64, wanted: &[&str]) -> Self {
        let all = parse_themes();
        let always = all.iter().filter(|theme| theme.state == "always");
        let mut generator = Self {
            chosen: always.map(|theme| theme.name).collect(),
            all,
            random: StdRng::seed_from_u64(seed),
            steps: Vec::new(),
        };
        for name in wanted {
            assert!(generator.try_add(name), "{name} excludes another theme");
        }
        generator
    }

    fn find(&self, name: &str) -> &HistoryTheme {
        let theme = self.all.iter().find(|theme| theme.name == name);
        theme.unwrap_or_else(|| panic!("steps.txt has no theme {name}"))
    }

    /// Adds a theme and those that it needs, unless one of all themes then excludes another.
    fn try_add(&mut self, name: &str) -> bool {
        let (mut themes, mut open) = (self.chosen.clone(), vec![self.find(name)]);
        while let Some(theme) = open.pop() {
            themes.push(theme.name);
            open.extend(theme.header.with.iter().map(|name| self.find(name)));
        }
        let mut headers = themes.iter().map(|name| &self.find(name).header);
        let fits = headers.all(|header| header.suits(&themes));
        if fits {
            self.chosen = themes;
        }
        fits
    }

    /// The steps of a section that suit this history, for each theme that has some.
    fn list(&self, section: &str) -> Vec<Vec<StepTemplate>> {
        let themes = self.all.iter();
        let themes = themes.filter(|theme| self.chosen.contains(&theme.name));
        let suits =
            |step: &&StepTemplate| step.section == section && step.lines[0].suits(&self.chosen);
        let lists = themes.map(|theme| Vec::from_iter(theme.steps.iter().filter(suits).cloned()));
        lists.filter(|steps| !steps.is_empty()).collect()
    }

    fn compose(mut self, rounds: usize) -> Script {
        self.add_section("before");
        self.add_section("after");
        (0..rounds).for_each(|_| self.add_round());
        self.add_section("end");
        Script(self.steps)
    }

    fn add_section(&mut self, section: &str) {
        for step in self.list(section).concat() {
            match step.lines[0].text {
                "a round" => self.add_round(),
                _ => self.add_step(&step, false),
            }
        }
    }

    fn add_round(&mut self) {
        self.add_section("round");
        let (writes, themes) = (self.list("writes"), self.list("steps"));
        for _ in 0..ROUND_STEPS {
            // The first theme has the migrations, which get at least a third of the steps.
            let is_migration = self.random.random_ratio(1, 3);
            let themes = if is_migration { &themes[..1] } else { &themes };
            for lists in [&writes[..1], &writes, themes] {
                let steps = lists.choose(&mut self.random).unwrap();
                let step = steps.choose(&mut self.random).unwrap();
                self.add_step(step, true);
            }
        }
        self.steps.extend(Script::parse("judge: check").0);
    }

    fn add_step(&mut self, step: &StepTemplate, is_random: bool) {
        let table = choose(step.tables.trim(), &mut self.random);
        let number = (self.steps.len() + 1).to_string();
        let lines = step.lines.iter().filter(|line| line.suits(&self.chosen));
        let lines = lines.map(|line| choose(line.text, &mut self.random));
        let lines = lines.map(|line| line.replace('@', &table).replace('#', &number));
        let lines = lines.collect();
        self.steps.push(ScriptStep { lines, is_random });
    }
}

#[test]
fn each_theme_can_be_chosen_and_each_condition_names_a_theme() {
    let generator = ScriptGenerator::new(0, &[]);
    for theme in &generator.all {
        assert!(ScriptGenerator::new(0, &[]).try_add(theme.name));
        let lines = theme.steps.iter().flat_map(|step| &step.lines);
        for line in lines.chain([&theme.header]) {
            for name in line.with.iter().chain(&line.unless) {
                generator.find(name);
            }
        }
    }
}
