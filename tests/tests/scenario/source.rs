//! The producer's input from the publisher: publications, backlogs and messages.

mod catch_up;
mod logical_messages;
mod partition_roots;
mod publications;
mod unreplicated_rows;
