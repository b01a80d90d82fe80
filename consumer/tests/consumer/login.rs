//! A Kafka that asks for a login, and what a consumer takes its end for.

use tokio::sync::mpsc;
use walbraid_reader::error::Failure;
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::fetch::Reader;
use walbraid_reader::log::group::{Group, Membership};
use walbraid_schemas::StopKind;
use walbraid_tests::login::Refusing;

use crate::bed::PATIENCE;

fn clients(broker: &Refusing) -> Clients {
    Clients {
        properties: broker.properties(),
        group_id: "login".to_owned(),
        queue_bytes: 1 << 20,
    }
}

/// The first thing that a member hears of its login: trouble that passes, or a stop.
async fn heard(broker: Refusing) -> Failure {
    let (tell, mut events) = mpsc::unbounded_channel();
    let group = Group::join(&clients(&broker), "t", tell).unwrap();
    let hear = async {
        loop {
            match events.recv().await.unwrap() {
                Membership::Refused(stop) => return Failure::Definite(stop),
                Membership::Trouble(error) if error.to_string().contains("Authentication") => {
                    return Failure::from(error);
                }
                _ => {}
            }
        }
    };
    let heard = tokio::time::timeout(PATIENCE, hear).await.unwrap();
    drop(events);
    group.leave(PATIENCE).await;
    heard
}

/// The client has one code for both.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_that_a_lost_connection_cut_off_is_no_refusal() {
    let failure = heard(Refusing::cutting_off().await).await;
    assert!(matches!(failure, Failure::Transient(_)), "{failure:?}");
    let failure = heard(Refusing::start().await).await;
    assert!(matches!(failure, Failure::Definite(_)), "{failure:?}");
}

/// Its calls fail as if nobody were there.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_starts_with_a_wrong_password_says_so() {
    let broker = Refusing::start().await;
    let reader = Reader::open(&clients(&broker), "t", 0).unwrap();
    let stop = reader.partitions().await.unwrap_err().into_stop();
    assert_eq!(stop.kind, StopKind::KafkaAuthorization, "{stop}");
    assert!(stop.message.contains("no such user"), "{stop}");
    assert!(stop.hint.unwrap().contains("kafka.sasl.password"));
    reader.close().await;
}

mod long {
    use std::time::Duration;

    use rdkafka::mocking::MockCluster;

    use super::*;

    /// Every attempt with a time limit of one second would fail, and close its connection.
    #[tokio::test]
    async fn a_broker_that_is_slower_than_the_first_attempt_is_reached() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        let clients = Clients {
            properties: [("bootstrap.servers".to_owned(), cluster.bootstrap_servers())].into(),
            group_id: "login".to_owned(),
            queue_bytes: 1 << 20,
        };
        let reader = Reader::open(&clients, "t", 0).unwrap();
        reader.ends().await.unwrap();
        let round_trip = Duration::from_millis(1_200);
        cluster.broker_round_trip_time(1, round_trip).unwrap();
        assert_eq!(reader.ends().await.unwrap(), (0, 0));
        reader.close().await;
    }
}
