use super::machine::{PRUNED_AFTER, Request, StateMachine, StateRecord};
use super::*;
use crate::runtime::machine::{KeyValue, Machine, MachineStep, Now, Token};
use millrace_metadata::{BrokerRegistration, Command, Image, NewTopic, Placement};
use millrace_model::{LeaderEpoch, PartitionId, Timestamp, TopicId, TopicPartition};
use millrace_protocol::queues::StateBatch;
use millrace_protocol::stored::ShareUpdateValue;
use uuid::Uuid;

const NOW: Now = Now::new(Timestamp::new(1_700_000_000_000), 0);
const TOPIC: TopicId = TopicId::new(Uuid::from_u128(77));

#[derive(Debug)]
struct OneTopic(Arc<Image>);

impl Images for OneTopic {
    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.0)
    }
}

fn key(group: &str) -> StateKey {
    StateKey { group: group.into(), at: TopicPartition { topic: TOPIC, partition: PartitionId::new(0) } }
}

fn batch(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count, ..StateBatch::default() }
}

/// A coordinator with its log.
struct Stage(StateMachine, Vec<KeyValue>);

impl Stage {
    fn replaying(log: Vec<KeyValue>) -> Self {
        let (id, incarnation, listeners) = (NodeId::new(1), Uuid::nil(), Default::default());
        let broker = BrokerRegistration {
            id,
            host: "h".into(),
            port: 1,
            listeners,
            rack: None,
            incarnation,
            node_address: None,
            lost_unsynced: false,
        };
        let placement = Placement::Spread { partitions: 1, factor: 1, seed: 0 };
        let topic =
            NewTopic { id: TOPIC, name: "t".into(), placement, config: <_>::default(), attachments: Vec::new() };
        let commands = [
            Command::FormCluster { cluster_id: "c".into() },
            Command::RegisterBroker(broker),
            Command::CreateTopics { topics: vec![topic] },
        ];
        let image =
            (1..).zip(commands).fold(Image::default(), |image, (index, command)| image.apply(index, &command).0);
        let mut machine = StateMachine::new(Arc::new(OneTopic(Arc::new(image))));
        for (offset, (key, value)) in (0..).zip(&log) {
            machine.replay((key, value.as_deref()), Offset::new(offset), None, NOW).unwrap();
        }
        machine.loaded(LeaderEpoch::new(0), NOW);
        Self(machine, log)
    }

    fn take(
        &mut self,
        step: MachineStep<Result<ShareState, StateError>, machine::StateAppend>,
    ) -> Option<Result<ShareState, StateError>> {
        let Some(pending) = step.pending else { return step.replies.into_iter().next().map(|(_, reply)| reply) };
        let base = Offset::new(self.1.len() as i64);
        self.1.extend(StateMachine::records(&pending));
        let step = self.0.conclude(pending, Ok(base), NOW);
        self.take(step)
    }

    fn run(&mut self, group: &str, operation: Operation) -> Result<ShareState, StateError> {
        let step = self.0.handle(Token(1), Request::Run(key(group), operation), NOW);
        self.take(step).unwrap()
    }

    fn begin(&mut self, group: &str) -> ShareState {
        self.run(group, Operation::Initialize { state_epoch: 3, start: 0 }).unwrap();
        self.run(group, Operation::Read { leader_epoch: 1 }).unwrap()
    }

    fn write(&mut self, group: &str, state: &mut ShareState, batches: Vec<StateBatch>) -> Result<(), StateError> {
        state.progress.sequence += 1;
        self.run(group, Operation::Write(ShareState { batches, ..state.clone() })).map(drop)
    }
}

#[test]
fn a_write_that_was_delayed_cannot_change_what_a_reader_has_got() {
    let mut stage = Stage::replaying(Vec::new());
    let mut first = stage.begin("g");
    stage.write("g", &mut first, vec![batch(2, 5, delivery::ACKNOWLEDGED, 1)]).unwrap();
    let mut second = stage.run("g", Operation::Read { leader_epoch: 1 }).unwrap();
    assert_eq!(second.batches, [batch(2, 5, delivery::ACKNOWLEDGED, 1)]);
    assert_eq!(stage.write("g", &mut first, Vec::new()), Err(StateError::FencedStateEpoch));
    let mut third = stage.run("g", Operation::Read { leader_epoch: 2 }).unwrap();
    let mut stage = Stage::replaying(stage.1);
    assert_eq!(stage.write("g", &mut second, Vec::new()), Err(StateError::FencedLeaderEpoch));
    stage.run("g", Operation::Initialize { state_epoch: 4, start: 9 }).unwrap();
    assert_eq!(stage.write("g", &mut third, Vec::new()), Err(StateError::FencedStateEpoch));
}

#[test]
fn a_leader_gets_the_progress_of_a_queue_only_from_a_coordinator_that_knows_of_its_election() {
    let mut stage = Stage::replaying(Vec::new());
    stage.run("g", Operation::Initialize { state_epoch: 3, start: 0 }).unwrap();
    let mut state = stage.run("g", Operation::Read { leader_epoch: 0 }).unwrap();
    state.start = 100;
    state.progress.end = 100;
    stage.write("g", &mut state, Vec::new()).unwrap();
    assert_eq!(stage.run("g", Operation::Read { leader_epoch: 1 }), Err(StateError::Loading));
    assert_eq!(stage.run("g", Operation::Read { leader_epoch: 0 }).unwrap().start, 100);
}

#[test]
fn the_records_after_a_pruning_have_every_state_whole() {
    let mut stage = Stage::replaying(Vec::new());
    let (mut quiet, mut busy) = (stage.begin("quiet"), stage.begin("busy"));
    let marked = batch(4, 4, delivery::AVAILABLE, 2).with_is_redriven(true).with_is_refused(true);
    stage.write("quiet", &mut quiet, vec![marked.clone()]).unwrap();
    for offset in 0..PRUNED_AFTER as i64 + 50 {
        busy.start = offset;
        stage.write("busy", &mut busy, vec![batch(offset + 9, offset + 9, delivery::ACKNOWLEDGED, 1)]).unwrap();
        if let Some(step) = stage.0.expire(NOW) {
            stage.take(step);
        }
    }
    let [(_, before)] = stage.0.take_work()[..] else { panic!("one pruning") };
    let mut pruned = Stage::replaying(stage.1[before.get() as usize..].to_vec());
    assert!(pruned.1.len() < 50);
    for group in ["quiet", "busy"] {
        let [whole, rest] =
            [&mut stage, &mut pruned].map(|it| it.run(group, Operation::Read { leader_epoch: 1 }).unwrap());
        assert!(whole == rest && whole.batches.len() == 1, "{whole:?} {rest:?}");
        assert_eq!(rest.batches[0] == marked, group == "quiet");
    }
}

#[test]
fn updates_of_kafka_that_are_out_of_order_never_move_a_record_back() {
    let mut stage = Stage::replaying(Vec::new());
    stage.run("g", Operation::Initialize { state_epoch: 1, start: 0 }).unwrap();
    for (start_offset, batch) in [(2, batch(3, 4, delivery::ACKNOWLEDGED, 2)), (0, batch(1, 6, delivery::AVAILABLE, 1))]
    {
        let update = ShareUpdateValue { start_offset, state_batches: vec![batch], ..ShareUpdateValue::default() };
        stage.1.extend(StateRecord::Update(update).encode(&key("g")));
    }
    let state = Stage::replaying(stage.1).run("g", Operation::Read { leader_epoch: 1 }).unwrap();
    assert_eq!((state.start, state.batches), (2, vec![batch(2, 2, 0, 1), batch(3, 4, 2, 2), batch(5, 6, 0, 1)]));
}
