//! Writers copy a generated log under faults. The table must always equal the model at its progress.

use super::bench::{Bench, Mishap, SECOND, idle, options};
use super::engine::HINT;
use super::model::{Event, Model, generate, offset, progress, write};
use crate::{Progress, TableError, TableOptions};
use millrace_bucket::sim::Faults;
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const EVENTS: usize = 3000;
const MISHAPS: [Mishap; 5] = [Mishap::Overtaken, Mishap::LostAnswer, Mishap::Buried, Mishap::Late, Mishap::Stalled];

struct Scenario {
    bench: Arc<Bench>,
    log: Vec<Event>,
    /// The number of the newest task. The others are zombies, which run until their first error.
    newest: AtomicUsize,
    /// The highest offset that a commit has confirmed.
    confirmed: AtomicUsize,
}

impl Scenario {
    fn start_task(self: &Arc<Self>) -> JoinHandle<()> {
        let (this, number) = (self.clone(), self.newest.fetch_add(1, Relaxed) + 1);
        tokio::spawn(async move {
            while this.newest.load(Relaxed) == number
                && let Err(error) = this.copy().await
            {
                assert!(error.is_retriable(), "{error}");
                this.bench.count("superseded", (error == TableError::Superseded).into());
                this.bench.count("failed disk", error.to_string().contains("index of keys").into());
                sleep(SECOND).await;
            }
        })
    }

    async fn copy(&self) -> Result<(), TableError> {
        let random = &self.bench.machine;
        let partition_by =
            [None, Some(""), Some(""), Some("region"), Some("bucket(3, id)")][random.below(5)].map(str::to_owned);
        let options = TableOptions { partition_by, file_size: 2048 << random.below(8), ..options() };
        let mut table = self.bench.open(options, 65536 << random.below(5)).await?;
        let mut at = offset(table.progress());
        while at < self.log.len() {
            let end = self.log.len().min(at + random.below(8 << random.below(7)));
            write(&mut table, &self.log[at..end]).await?;
            at = end;
            if table.schema().is_some() && (random.below(2) == 0 || at == self.log.len()) {
                match table.commit(progress(at)).await {
                    Ok(()) => drop(self.confirmed.fetch_max(at, Relaxed)),
                    Err(_) if table.is_usable() && at < self.log.len() => {
                        self.bench.count("continued after an outage", 1)
                    }
                    Err(error) => return Err(error),
                }
            }
            idle(&mut table, SECOND * random.below(4) as u32).await?;
            assert!(table.warnings().iter().all(|it| !it.cause.contains("number of rows")), "{:?}", table.warnings());
        }
        Ok(())
    }

    fn disturb(self: &Arc<Self>, tasks: &mut Vec<JoinHandle<()>>) {
        let (bench, random) = (&self.bench, &self.bench.machine);
        let (jitter, percent) = (SECOND * [0, 1, 10][random.below(3)] / 20, [0, 0, 8][random.below(3)]);
        let is_down = random.below(12) == 0;
        bench.store.set_faults(Faults {
            jitter,
            is_down,
            throttled: percent,
            lost_answers: percent,
            late_writes: percent,
            ..Faults::default()
        });
        match random.below(24) {
            0 => {
                bench.count("crash", 1);
                tasks.iter().for_each(JoinHandle::abort);
                tasks.push(self.start_task());
            }
            1 => tasks.push(self.start_task()),
            2 if bench.store.object(HINT).is_some() => {
                bench.count("foreign compaction", 1);
                bench.engine.compact();
            }
            3 if bench.store.object(HINT).is_some() => {
                bench.count("foreign expiry", 1);
                bench.engine.expire();
            }
            4 | 5 => {
                bench.count("clock jump", 1);
                random.clock_error_ms.fetch_add([-1, 1][random.below(2)] << (12 + random.below(20)), Relaxed);
            }
            6 => bench.disk.fail_at(bench.disk.operations() + random.below(8) as u64, std::io::ErrorKind::StorageFull),
            7..14 => *lock(&bench.mishap) = Some(MISHAPS[random.below(MISHAPS.len())]),
            _ => {}
        }
    }

    /// Compares the table with the model, which has the first `at` events. Returns the table's offset.
    fn check(&self, model: &mut Model, at: usize) -> usize {
        let (engine, table) = (&self.bench.engine, self.bench.engine.table());
        let end = offset(Progress::read(&table.properties).unwrap().as_ref());
        assert!(end >= at.max(self.confirmed.load(Relaxed)), "the table went back to offset {end}");
        self.log[at..end].iter().for_each(|event| model.apply(event));
        assert!(engine.rows() == model.rows(), "the table differs from the model at offset {end}");
        // Spark's streaming reader needs the added files first.
        for snapshot in table.current_snapshot().into_iter().filter(|it| it.summary["operation"] == "append") {
            let entries = engine.entries(&table, snapshot);
            assert!(entries.is_sorted_by_key(|it| it.snapshot_id != snapshot.snapshot_id));
        }
        if self.bench.machine.below(8) == 0 {
            engine.reachable(&table);
        }
        end
    }
}

async fn run(seed: u64) -> BTreeMap<String, u64> {
    let bench = Bench::new(seed);
    let log = generate(&bench.machine, EVENTS, !seed.is_multiple_of(5));
    let scenario = Arc::new(Scenario { bench: bench.clone(), log, newest: 0.into(), confirmed: 0.into() });
    let (mut tasks, mut model, mut at, mut checked) = (vec![scenario.start_task()], Model::default(), 0, None);
    for step in 0.. {
        assert!(step < 5000, "the table stays at offset {at}");
        scenario.disturb(&mut tasks);
        sleep(SECOND * bench.machine.below(60) as u32 / 10).await;
        if checked != bench.store.object(HINT) {
            (at, checked) = (scenario.check(&mut model, at), bench.store.object(HINT));
        }
        for task in Vec::from_iter(tasks.extract_if(.., |it| it.is_finished())) {
            assert!(!task.await.is_err_and(|it| it.is_panic()));
        }
        if at == EVENTS && tasks.is_empty() {
            break;
        }
    }
    bench.store.set_faults(Faults::default());
    lock(&bench.mishap).take();
    sleep(10 * SECOND).await;
    bench.store.settle();
    let mut table = bench.open(options(), 1 << 20).await.unwrap();
    idle(&mut table, options().erase_within).await.unwrap();
    scenario.check(&mut model, at);
    bench.engine.assert_erased(&[]);
    assert_eq!(table.warnings(), []);

    let (counters, metadata) = (bench.store.counters(), bench.engine.table());
    bench.count("lost answer of the store", counters.lost_answers);
    bench.count("late write", counters.late_writes);
    bench.count("evolution", metadata.schemas.len() as u64 - 1);
    bench.count("new partitioning", metadata.partition_specs.len() as u64 - 1);
    lock(&bench.events).clone()
}

/// `MILLRACE_SEED` is the first seed, and `MILLRACE_SEEDS` their number.
#[test]
fn the_table_equals_the_model_under_faults_and_erases_all_else() {
    let setting = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let (first, mut events) =
        (setting("MILLRACE_SEED").unwrap_or(super::extent::pick(1, 0)), BTreeMap::<_, u64>::new());
    let count = super::extent::variable("MILLRACE_SEEDS", 1_u64, 8);
    for seed in (0..count).map(|it| first.wrapping_add(it)) {
        println!("MILLRACE_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(seed)).into_iter().for_each(|(event, times)| *events.entry(event).or_default() += times);
    }
    println!("{events:?}");
    assert!(count < 8 || events.values().filter(|times| **times > 0).count() == 16, "a fault has not happened");
}
