//! The chain: the rule by which every reader interprets a lane's records.
//!
//! Any process that believes it is the producer can write to a lane. Several may do so at once.
//! Some are zombies (paused, partitioned or superseded), and some use different options. They
//! repeat each other's work or die partway through it, and Kafka keeps all their records. The chain
//! reduces these records to one sequence of links, which is the same for every reader. [`Reader`]
//! takes the lane's records in offset order and classifies each one. It stores no records and does
//! no I/O. [`Tail`] is the producer's counterpart: it determines the predecessor of the producer's
//! first link.
//!
//! # Terms
//!
//! Every record identifies its writer's claim by a number that increases from claim to claim. A
//! claim record is identified by its id, and `claims` matches ids to numbers.
//!
//! - The **newest** claim at an offset is the last claim before that offset.
//! - *P* is the end LSN of the last accepted link.
//! - *K*, the **covered LSN**, is how far the WAL is known. Every link that ended at or below K was
//!   accepted, or was not a link for the producer that first covered it. Links and heartbeats
//!   advance K, and `P <= K`.
//! - *C* is a claim's confirmed LSN.
//!
//! # The rule
//!
//! 1. A record counts only if its claim is the newest at its offset. A claim voids the unfinished
//!    run of the previous claim.
//! 2. A claim with `C > K` is a break, as soon as a link or a heartbeat is written under it.
//! 3. A link that ends at or below K is dropped. A link with `previous > K` is a break. Any other
//!    link is accepted, part by part, and its last part sets `P = K = end`. Hazard 17 can lower K
//!    first.
//! 4. A heartbeat with `previous > K` is a break; otherwise `K = max(K, end)`.
//! 5. A link or heartbeat that passes over P (`previous < P < end`) contradicts what was accepted.
//!    It is a divergence unless a new claim explains it: either the view of the WAL is different
//!    (the options have changed since P was accepted), or the claim has `C >= P` and so need not
//!    know P. Any new claim may pass over links that contain only messages. The last link before
//!    them, *F*, then takes the place of P.
//! 6. A restarted reader counts nothing until it knows that it started at or before the offset
//!    where it had accepted P. Until then, it asks to be started further back.
//!
//! The rule requires the following of producers:
//!
//! - Hold the slot while reading C, and write the claim afterwards.
//! - Send every link above C, in WAL order, and never go back under one claim. A producer that must
//!   go back, after losing its walsender or after a fatal error of the Kafka client, claims again.
//! - Confirm only what is acknowledged, and only up to the first foreign claim after their own.
//!
//! Kafka's idempotent producer prevents a retried batch from landing after later records, as long
//! as the broker remembers its id. After a silence, a producer therefore sends one record alone.
//!
//! # Hazards
//!
//! The tests refer to these cases by number. A and B are producers, and `A:x` is A's link that ends
//! at x.
//!
//! 1. *The zombie.* A is frozen with links in its queue. B takes over the slot, claims, resends
//!    what was not confirmed, and confirms. A wakes up and appends its queue. Its links are
//!    correct, but B may have other options, and A's position in the WAL is not B's. Rule 1 drops
//!    them all. Nothing is lost: B sends everything above C, and everything confirmed precedes B's
//!    claim, because a producer confirms only up to the first foreign claim.
//! 2. *The late claim.* A read C, sent its claim, and was frozen before the claim arrived. B
//!    claimed, wrote and confirmed. A's claim then arrives and voids what B writes from then on. B
//!    finds a foreign claim after its own, confirms nothing beyond it, and claims again if it still
//!    holds the slot. Meanwhile A repeats what lies above its older C. Those links are either
//!    dropped by rule 3, or correct and accepted.
//! 3. *The broken run.* A dies after part 2 of 5. B's copy of the link has three parts. Parts of
//!    two runs must never be joined: rule 1 voids A's run at B's claim, and B's run starts at part
//!    0.
//! 4. *The same run, begun again.* Part 0 of the open run restarts that run. A part number that was
//!    already seen is a repeat. A missing number is a break, because the topic has lost that part.
//! 5. *The changed view.* Under A, links end at 100 and 200. The options change, so that B has
//!    links at 150 and 300 but none at 200, and C is 100. Readers have accepted `A:100` and
//!    `A:200`. `B:150` is below K and is dropped: each range of the WAL is read in one view, that
//!    of the record that covered it first. `B:300` has 150 as its predecessor and passes over
//!    P = 200. Rule 5 accepts it, because the view changed.
//! 6. *Back to the old view.* As in 5, but B wrote only a heartbeat (100, 230] and confirmed 230.
//!    A's options then return, and `A:300` has predecessor 100 and the same options under which 200
//!    was accepted. This is not a divergence, because the view changed *since* P. The reader
//!    therefore remembers that another view was the newest in between. A restarted reader finds
//!    this again, because it reads the same records.
//! 7. *The restored publisher.* Links 100 and 200 are accepted, and C is 100. The publisher is
//!    restored from a backup, and its WAL now has 100 and 250. With the same options, 250 passes
//!    over 200, which the new claim should have resent, so rule 5 stops the reader. The publisher
//!    may instead write the same amount of WAL again, so that another transaction ends at 200. Its
//!    xid or commit time reveals that, and the reader stops too.
//! 8. *The seek too far.* A reader restarts with P = 100 at an offset after `A:150`. B's claim and
//!    `B:200` follow, and in B's view the predecessor of 200 is 100. Accepting it would lose 150.
//!    By rule 6, nothing counts under a claim other than P's. Under P's own claim, records count
//!    only once one of them shows that the reader did not start after P. One record suffices,
//!    because offsets and LSNs increase together under one claim.
//! 9. *The start in mid-run.* A reader starts between parts 2 and 3 of a run. Rule 6 applies again:
//!    a run that ends above P cannot be the first thing that the reader sees.
//! 10. *The truncated head.* Retention has removed the offset where P was accepted. The reader
//!     starts at the topic's first record and cannot go back. It continues only if that record
//!     shows that no link follows P: `previous = P`, or `previous < P` under other options.
//!     Otherwise it stops, because the topic is truncated. The options need not be P's, because an
//!     idle lane outlives them. A confirmed link in between would be the record's predecessor, and
//!     the range of an unconfirmed one was sent again. Known limit: the reader may read that range
//!     in a different view than earlier readers did, though completely and in one view.
//! 11. *The lost tail.* Kafka lost acknowledged records in an unclean leader election. If the
//!     producer continues, its next link has a predecessor above K (rule 3). If it has restarted,
//!     its C is above K (rule 2). [`Tail`] then also finds no record at C, and stops instead of
//!     assuming a predecessor.
//! 12. *The heartbeat over an open run.* It would cover the rest of the run and so drop it, which
//!     is a divergence. Producers never write a heartbeat there.
//! 13. *Other incarnations.* Records of an older incarnation may precede ours. A reader that starts
//!     without a position skips them. Zombies of an older incarnation are void after setup's
//!     heartbeat, which counts as a claim for this purpose. Records of a newer incarnation stop the
//!     reader.
//! 14. *The recreated topic.* Offsets start again at 0. A reader stops if it finds another
//!     incarnation in place of P's claim. Its caller checks that the topic reaches P's claim.
//! 15. *The zombie at the start.* P was accepted under A, then B claimed, and A's zombie kept
//!     writing. A search for P ends among the zombie's records, which are where P's own could be.
//!     B's next record reveals this: it refers to a claim that the reader has not seen, because the
//!     claim precedes the start. The reader asks to be started further back. It does the same for
//!     anything inconsistent, such as a claim above K, as long as such a record is its only
//!     evidence of where it started.
//! 16. *The message that is nothing the next time.* A transaction writes a logical message in a
//!     savepoint and rolls the savepoint back. If it is sent whole, the transaction is empty and is
//!     not a link. If it is streamed before its commit, the message arrives as part of the
//!     top-level transaction, and `A:200` contains only that message. B takes over the slot at C =
//!     100, receives the same transaction whole, and has no link at 200. `B:300` has predecessor
//!     100 and passes over P = 200 in the same view. The next claim may therefore pass over
//!     transactions that refer to no table and contain at most messages. It may not pass over what
//!     precedes them: if `A:150` has rows, `B:300` is hazard 7. Such a transaction leaves no
//!     options in the position, which is how a restarted reader recognizes it. That reader does not
//!     know what precedes it, because a position holds only P and the earlier links may have left
//!     the topic. It therefore allows everything that a new claim writes, until it has accepted a
//!     link with rows.
//! 17. *Discarded heartbeats.* P is 100 and heartbeats have moved K to 200. The publisher is
//!     restored, or fails over, to 150, and commits a transaction at 180. That is not a repeat: the
//!     heartbeats had the same options and reported no link there. K goes back and the link is
//!     accepted. A later timeline lowers K at once. If a link was discarded too, rule 5 stops the
//!     reader.
//! 18. *The mirrored topic.* Offsets are shifted in either direction, and records or whole ranges
//!     appear twice. Claim numbers keep their order, and a repeated claim is recognized by its id.

mod claims;
mod coverage;
pub mod merge;
mod position;
mod reader;
mod refusal;
pub mod seek;
mod tail;
#[cfg(test)]
mod tests;
mod verdict;

pub use claims::claim_number;
pub use position::{Position, Side};
pub use reader::Reader;
pub use tail::{Tail, TailStep};
pub use verdict::{Nothing, Start, Step, Verdict};
