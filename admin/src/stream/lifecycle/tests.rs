//! The table of phases and commands, the phases of the facts, and the advice.

use std::collections::BTreeSet;
use std::time::SystemTime;

use walbraid_schemas::{Lsn, RECREATE_STREAM, Stop, StopKind};
use walbraid_subscriber::store::ended_streams::EndRecord;
use walbraid_subscriber::store::streams::StreamEnd;
use walbraid_subscriber::store::switches::SwitchPhase;

use super::StreamCommand::{self, *};
use super::admission::CommandAdmission;
use super::phase::StreamFact::{Present, Unknown};
use super::phase::{StoredStream, StreamEnding, StreamFacts, StreamPhase};
use super::switch::tests::interrupted;

/// The columns of [`TABLE`], in its groups.
const COMMANDS: [&[StreamCommand]; 7] = [
    &[Setup, SetupForClone],
    &[
        Teardown {
            without_slot: false,
        },
        Teardown { without_slot: true },
    ],
    &[
        Resync { is_whole: false },
        Resync { is_whole: true },
        Skip,
        ApplySchema,
        Repair,
    ],
    &[
        Cutover { reverse: false },
        Cutover { reverse: true },
        Switch,
    ],
    &[Promote { force: false }, Promote { force: true }],
    &[Wait, Inspect, Status, Diagnose],
    &[Produce, Consume, Run],
];

/// The facts, their phase, and each command's admission. The manual shows each phase's first row.
///
/// A command runs (`.`), exits with `0`, or `w`aits. Otherwise it is refused as a `C`ontradiction,
/// as `N`ot set up, as `F`enced, or because a server is `U`nreachable.
const TABLE: &str = "
                               | not_set_up       | .. .. NNN.N NNN NN NNN. ...
announced                      | setup_unfinished | .. .. NNN.N NNN NN NNN. ...
awaited                        | awaiting_clone   | .. .. NNN.N NNN NN NN.. .NN
awaited no-subscriber          | awaiting_clone   | .. .. NNN.N NNN NN NN.. .NN
cloned                         | unjoined_clone   | .. .. NNN.N NNN NN NNN. NNN
cloned no-kafka                | unjoined_clone   | .. .. NNN.N NNN NN NNN. NNN
prepared decided opposite      | prepared_reverse | CC CC NNNCN NNN NN NNN. NNN
prepared preparing opposite    | prepared_reverse | CC .. NNNCN NNN NN NNN. NNN
preparing running opposite     | prepared_reverse | CC CC NNNCN NNN NN NNN. NNN
prepared                       | prepared_reverse | CC .. NNNCN NNN NN NNN. NNN
ready resumed opposite         | prepared_reverse | C. CC ..... ..C .. .... ...
ready                          | active           | .. .. ..... ... .. .... ...
ready pausing                  | switching        | C. CC CCC.. CC. C. .... ...
ready pausing running          | switching        | C. CC CCC.. CC. CC .... ...
ready preparing                | switching        | .. .. ..... ... .. .... ...
ready preparing slot           | switching        | .. CC ..... ... .. .... ...
ready preparing running        | switching        | C. CC CCC.. CC. CC .... ...
ready abandoning               | switching        | C. CC CCC.. CC. C. .... ...
ready decided                  | switching        | C. CC CCCFF CC. CC F... .w.
ready resumed switching        | switching        | C. C. CCCFF CC. CC F... .w.
ready resumed running          | switching        | C. CC CCCFF CC. CC F... .w.
ready resumed switched         | switching        | C. C. CCCFF CC. CC F... .00
ready promoted                 | ended            | 0. .. F..FF ..F .. .... .FF
ready pausing promoted         | ended            | 0. .. F..FF ..F .. .... .FF
ready reversing slot           | ended            | 0. .. FC.FF .CF .. .... .FF
ready reversed slot            | ended            | 0. .. FC.FF .CF .. .... .F0
ready failed                   | ended            | 0. .. F..FF ..F .. .... .FF
ready switched                 | ended            | 0. .. FF.FF ..F .. F... .00
switched                       | removed          | CC .. NNNCN NN0 NN NNN. N00
switched inferred              | removed          | CC .. NNNCN NN0 NN NNN. N00
switched no-publisher no-kafka | removed          | CC .. NNNCN NN0 NN NNN. N00
reversed slot                  | removed          | CC .. NNNCN NC0 NN NNN. NN0
no-subscriber                  | unknown          | U. UU UUUUU UUU UU UU.. ...
no-publisher                   | unknown          | U. U. NNNUN NNN NN NNN. ...
no-kafka                       | unknown          | U. U. NNNUN NNN NN NNN. ...
ready no-publisher             | unknown          | U. U. UUUUU UUU UU UU.. ...";

fn build_ending(words: &[&str]) -> Option<StreamEnding> {
    let end = words.iter().find_map(|word| match *word {
        "promoted" => Some(StreamEnd::Promoted),
        "reversing" => Some(StreamEnd::Reversing),
        "reversed" => Some(StreamEnd::Reversed),
        "failed" => Some(StreamEnd::ReversalFailed),
        "switching" => Some(StreamEnd::Switching),
        "switched" => Some(StreamEnd::Switched),
        _ => None,
    });
    let mut ending = StreamEnding::new(EndRecord::new(end?));
    ending.record.ended_at = Some(SystemTime::UNIX_EPOCH);
    ending.record.last_lsn = Some(Lsn(7));
    ending.is_inferred = words.contains(&"inferred");
    ending.has_reverse_slot = words.contains(&"slot");
    ending.record.successor = ending.has_reverse_slot.then(|| "shop_reverse".to_owned());
    Some(ending)
}

fn decide(words: &str) -> StreamPhase {
    use SwitchPhase::{Abandoning, Decided, Pausing, Preparing, Resumed};
    let words = Vec::from_iter(words.split_whitespace());
    let has = |word| words.contains(&word);
    let mut phases = [Preparing, Pausing, Abandoning, Decided, Resumed].into_iter();
    let switch = phases.find(|phase| has(phase.name())).map(|phase| {
        let mut switch = interrupted(phase, has("slot"));
        switch.is_running = has("running");
        switch.has_released_processes = has("switched");
        switch
    });
    let stored = StoredStream {
        is_ready: has("ready"),
        is_reversal: has("prepared"),
        has_other_topic: false,
        switch: switch.clone().filter(|_| !has("opposite")),
    };
    let mut facts = StreamFacts {
        ending: build_ending(&words),
        ..StreamFacts::default()
    };
    for word in &words {
        let silence = Stop::new(StopKind::ServerUnreachable, "no response");
        match *word {
            "ready" | "announced" | "prepared" => facts.stream = Present(stored.clone()),
            "opposite" => facts.creating_switch = Present(switch.clone().unwrap()),
            "awaited" => facts.awaited_clone = Present(Default::default()),
            "cloned" => facts.cloned_rows = Present(()),
            "no-subscriber" => facts.stream = Unknown(silence),
            "no-publisher" => facts.creating_switch = Unknown(silence),
            "no-kafka" => facts.awaited_clone = Unknown(silence),
            _ => {}
        }
    }
    StreamPhase::decide(facts)
}

fn list_rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = table.lines().filter(|line| !line.is_empty());
    lines.map(|line| Vec::from_iter(line.split('|').map(|cell| cell.trim().trim_matches('`'))))
}

fn list_hints(facts: &str) -> Vec<String> {
    let phase = decide(facts);
    let commands = COMMANDS.concat().into_iter();
    let refusals = commands.filter_map(|command| phase.admit("shop", command).err());
    let stops = refusals.chain([phase.describe("shop")]);
    stops.map(|stop| stop.hint.unwrap()).collect()
}

#[test]
fn every_command_has_an_admission_in_every_phase() {
    for row in list_rows(TABLE) {
        let phase = decide(row[0]);
        let spell = |command: &StreamCommand| match phase.judge(*command) {
            CommandAdmission::Proceed => '.',
            CommandAdmission::Finish => '0',
            CommandAdmission::AwaitSwitch => 'w',
            CommandAdmission::Refuse(StopKind::Usage) => 'C',
            CommandAdmission::Refuse(StopKind::NotSetUp) => 'N',
            CommandAdmission::Refuse(StopKind::LaneOwnedElsewhere) => 'F',
            CommandAdmission::Refuse(StopKind::ServerUnreachable) => 'U',
            CommandAdmission::Refuse(_) => '?',
        };
        let groups = COMMANDS.map(|group| String::from_iter(group.iter().map(spell)));
        assert_eq!(row, [row[0], phase.name(), &groups.join(" ")]);
    }
}

#[test]
fn the_manual_lists_every_phase_with_its_admissions() {
    let page = include_str!("../../../../docs/reference/phases.md");
    let table = page.split("phases -->").nth(1).unwrap();
    let commands = [
        Setup,
        Status,
        Resync { is_whole: true },
        Switch,
        Teardown {
            without_slot: false,
        },
    ];
    let mut undocumented = BTreeSet::from_iter(list_rows(TABLE).map(|row| row[1]));
    for cells in list_rows(table).skip(2).filter(|cells| cells.len() > 1) {
        assert!(undocumented.remove(cells[1]), "{}", cells[1]);
        let phase = decide(list_rows(TABLE).find(|row| row[1] == cells[1]).unwrap()[0]);
        let expected = commands.map(|command| match phase.judge(command) {
            CommandAdmission::Proceed | CommandAdmission::AwaitSwitch => "runs".to_owned(),
            CommandAdmission::Finish => "0".to_owned(),
            CommandAdmission::Refuse(kind) => kind.exit_code().to_string(),
        });
        assert_eq!(cells[3..8], expected, "{}", cells[1]);
    }
    assert_eq!(undocumented, BTreeSet::new());
}

#[test]
fn no_hint_overwrites_a_server_that_has_the_clients() {
    for facts in [
        "ready decided",
        "ready resumed switched",
        "ready promoted",
        "ready reversed slot",
        "switched",
        "reversed slot",
    ] {
        for hint in list_hints(facts) {
            let harmful = ["resync", "setup", "empty"];
            assert!(!harmful.iter().any(|word| hint.contains(word)), "{hint}");
        }
    }
    for (facts, may_copy) in [("ready", true), ("ready promoted", false)] {
        let mut lost = Stop::new(StopKind::SlotMissing, "lost").hint(RECREATE_STREAM);
        decide(facts).correct_remedy("shop", &mut lost);
        assert_eq!(lost.hint.unwrap().contains("resync"), may_copy);
    }
}

#[test]
fn no_hint_names_a_plain_setup_for_a_clone() {
    for hint in [list_hints("awaited"), list_hints("cloned")].concat() {
        assert!(hint.contains("setup --from-clone"), "{hint}");
        assert_eq!(
            hint.matches("setup").count(),
            hint.matches("setup --").count()
        );
    }
}

#[test]
fn an_end_is_described_with_its_kind_and_time() {
    for (facts, kind) in [
        ("ready promoted", "promoted"),
        ("switched", "switched"),
        ("switched slot", "reversed by a switch"),
        ("reversed slot", "reversed"),
    ] {
        let stop = decide(facts).describe("shop");
        assert!(stop.message.contains(kind), "{stop}");
        assert!(stop.detail.unwrap().contains("ended at 1970-01-01"));
    }
}
