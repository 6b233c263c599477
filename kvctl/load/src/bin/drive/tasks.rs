//! The loads of applications: listings, batches, conditional writes, counters and watches.
//!
//! Each connection repeats one task, with one request in flight. Every result is checked, so a store cannot gain by
//! doing less: a listing must be complete, an uncontended write must succeed, and a counter must be exact.

use bytes::Bytes;
use futures_util::future::try_join_all;
use kvnode_runtime::clock;
use load::LoadPlan;
use load::connection::{LoadFailure, LoadTarget, random_values};
use serde::Deserialize;

use crate::clients::{CoordinationClient, Watch as _, parse_counter};

const PUTS_PER_BATCH: u64 = 100;

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum BenchmarkTask {
    /// Lists the 10 keys of a prefix, with their values.
    ListValues,
    /// Lists the 1 000 keys of a prefix.
    ListNames,
    /// 100 puts in one request.
    Batch,
    /// A put of a random key, with an idempotency key.
    KeyedPut,
    /// A compare-and-set of the connection's own key.
    Swap,
    /// Creates a new key, on condition that it is absent.
    Create,
    /// Increments one counter, shared by all connections, with compare-and-set.
    SwapCounter,
    /// One counter for all connections, incremented in the best way that the store offers.
    Counter,
    /// A put, timed until a watcher on another node receives it.
    Watch,
}

#[derive(Clone, Copy)]
struct ListTask {
    /// The number of trailing digits in which the listed keys differ.
    varying_digits: u8,
    with_values: bool,
}

struct TaskWorker<'a, C: CoordinationClient> {
    plan: &'a LoadPlan,
    client: C,
    /// A key, or a prefix, that no other connection uses.
    own_key: String,
    value: Bytes,
    version: Option<C::Version>,
    watch: Option<C::Watch>,
    tasks_begun: u64,
}

/// Returns the latencies in nanoseconds of the tasks that ended between the warm-up and the end.
pub(crate) async fn run<C: CoordinationClient>(
    task: BenchmarkTask,
    targets: &[LoadTarget],
    plan: &LoadPlan,
) -> Result<Vec<u64>, LoadFailure> {
    let mut observer = C::open(&targets[0]).await?;
    let counter_key = format!("tasks/{:x}", plan.seed);
    observer.put(&counter_key, "0".into()).await?;

    let begin = clock::monotonic_now() + plan.warmup;
    let end = begin + plan.duration;
    let counter_key = &counter_key;
    let workers = (0..plan.connections).map(|number| async move {
        let own_key = format!("{counter_key}/{number:03}");
        let mut worker = TaskWorker::<C>::open(task, targets, plan, own_key, number).await?;
        let mut latencies = Vec::new();
        let mut now = clock::monotonic_now();
        while now < end {
            let task_start = now;
            worker.perform(task, counter_key).await?;
            now = clock::monotonic_now();
            if (begin..end).contains(&now) {
                latencies.push(u64::try_from((now - task_start).as_nanos()).unwrap_or(u64::MAX));
            }
        }
        Ok((worker.tasks_begun, latencies))
    });

    let (tasks_begun, latencies): (Vec<u64>, Vec<Vec<u64>>) = try_join_all(workers).await?.into_iter().unzip();
    if matches!(task, BenchmarkTask::SwapCounter | BenchmarkTask::Counter) {
        let (total, _) = observer.read(counter_key).await?;
        check(parse_counter(&total)? == tasks_begun.iter().sum::<u64>())?;
    }
    Ok(latencies.concat())
}

fn check(holds: bool) -> Result<(), LoadFailure> {
    if holds { Ok(()) } else { Err(LoadFailure::WrongValue) }
}

impl<'a, C: CoordinationClient> TaskWorker<'a, C> {
    /// Connects worker `number`. The workers are assigned to the nodes in turn.
    async fn open(
        task: BenchmarkTask,
        targets: &[LoadTarget],
        plan: &'a LoadPlan,
        own_key: String,
        number: usize,
    ) -> Result<Self, LoadFailure> {
        let own_node = &targets[number % targets.len()];
        // The watch task measures how long a put takes to reach a watcher on another node.
        let next_node = &targets[(number + 1) % targets.len()];
        let watch =
            if task == BenchmarkTask::Watch { Some(C::open(next_node).await?.watch(&own_key).await?) } else { None };
        let value = random_values(plan.value_size, &mut rand::rng()).swap_remove(0);
        let client = C::open(own_node).await?;
        Ok(Self { plan, client, own_key, value, version: None, watch, tasks_begun: 0 })
    }

    /// Performs `task` once, and checks its result. All workers share the counter at `counter_key`.
    async fn perform(&mut self, task: BenchmarkTask, counter_key: &str) -> Result<(), LoadFailure> {
        self.tasks_begun += 1;
        let value = self.value.clone();
        match task {
            BenchmarkTask::ListValues => self.list(ListTask { varying_digits: 1, with_values: true }).await,
            BenchmarkTask::ListNames => self.list(ListTask { varying_digits: 3, with_values: false }).await,
            BenchmarkTask::Batch => {
                let first = rand::random_range(0..self.plan.keys - PUTS_PER_BATCH);
                let items: Vec<_> =
                    (first..first + PUTS_PER_BATCH).map(|number| (self.plan.key(number), value.clone())).collect();
                self.client.put_all(&items).await
            }
            BenchmarkTask::KeyedPut => {
                self.client.put_once(&self.plan.key(rand::random_range(0..self.plan.keys)), value).await
            }
            BenchmarkTask::Swap => {
                self.version = self.client.swap(&self.own_key, self.version.as_ref(), value).await?;
                check(self.version.is_some())
            }
            BenchmarkTask::Create => {
                let new_key = format!("{}/{}", self.own_key, self.tasks_begun);
                let created_version = self.client.swap(&new_key, None, value).await?;
                check(created_version.is_some())
            }
            BenchmarkTask::SwapCounter => self.client.increment_by_swap(counter_key).await,
            BenchmarkTask::Counter => self.client.increment(counter_key).await,
            BenchmarkTask::Watch => {
                // Each put needs a distinct value, so that the watcher cannot mistake an earlier one for it.
                let serial = self.tasks_begun.to_be_bytes();
                let padding = &value[serial.len()..];
                let value = Bytes::from([padding, &serial].concat());
                let watch = self.watch.as_mut().ok_or(LoadFailure::Broken)?;
                tokio::try_join!(self.client.put(&self.own_key, value.clone()), watch.wait_for_value(&value)).map(drop)
            }
        }
    }

    /// Lists the keys that differ from a random one only in their last digits.
    async fn list(&mut self, ListTask { varying_digits, with_values }: ListTask) -> Result<(), LoadFailure> {
        let key = self.plan.key(rand::random_range(0..self.plan.keys));
        let expected = 10_u64.pow(varying_digits.into());
        let listed = self.client.list(&key[..key.len() - usize::from(varying_digits)], expected, with_values).await?;
        check(listed as u64 == expected)
    }
}
