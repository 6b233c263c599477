//! Tests that a greedy account leaves room for others, and that all resources are released.

use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;
use crate::runtime::clock;

const ONE_HOUR: Duration = Duration::from_secs(3600);
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

fn take_all(make: impl Fn() -> AdmissionTicket) -> Vec<AdmissionTicket> {
    std::iter::repeat_with(make).map_while(|mut ticket| ticket.try_hold(10).then_some(ticket)).collect()
}

#[tokio::test]
async fn greedy_watches_and_requests_leave_memory_for_others() {
    let capacity = NodeCapacity::new(1000, 100);
    let (greedy, other) = (capacity.open_account(), capacity.open_account());
    let watches = take_all(|| AdmissionTicket::for_watch(Arc::clone(&greedy)));
    let requests = take_all(|| AdmissionTicket::new(Arc::clone(&greedy)));
    assert_eq!((watches.len(), requests.len()), (50, 25));

    let (now, mut largest) = (clock::monotonic_now(), AdmissionTicket::new(Arc::clone(&other)));
    assert_eq!(largest.reserve(usize::MAX, now).await, Ok(()));
    let mut late = AdmissionTicket::new(Arc::clone(&greedy));
    assert_eq!(late.reserve(10, now).await, Err(AdmissionRefusal::Memory));
    assert!(greedy.crowds_memory(now));
    {
        let mut waits = pin!(late.reserve(10, now + ONE_HOUR));
        assert_eq!((waits.as_mut().now_or_never(), capacity.requests()), (None, 1));
        drop((watches, requests, largest));
        assert_eq!(waits.await, Ok(()));
    }
    drop(late);
    assert_eq!((capacity.memory(), capacity.requests()), ((0, 1000), 0));
}

/// Starts a request that fills a window by itself. It waits for its turn for `patience` at most.
async fn start_large(
    account: &Arc<TokenAccount>,
    cost: RequestCost,
    patience: Duration,
) -> Result<AdmissionTicket, AdmissionRefusal> {
    let (mut ticket, now) = (AdmissionTicket::new(Arc::clone(account)), clock::monotonic_now());
    ticket.add_work(8 << 20);
    ticket.start(cost, now, now + patience).await.map(|()| ticket)
}

/// Fills an account's window of writes with a request that begins in the future, and therefore never stalls.
fn fill_write_window(account: &TokenAccount) -> u64 {
    let mut queue = account.state.turn_queues[RequestCost::Write as usize].lock();
    let id = queue.push(8 << 20, tokio::sync::oneshot::channel().0);
    assert!(queue.start_next(ONE_HOUR).is_some());
    id
}

async fn write_refusal(account: &Arc<TokenAccount>) -> Option<AdmissionRefusal> {
    start_large(account, RequestCost::Write, Duration::ZERO).await.err()
}

#[tokio::test]
async fn other_tokens_lock_renewals_and_other_kinds_of_requests_overtake_a_backlog() {
    let (capacity, now) = (NodeCapacity::new(1000, 100), clock::monotonic_now());
    let (busy, light) = (capacity.open_account(), capacity.open_account());
    let running = fill_write_window(&busy);
    assert_eq!(write_refusal(&light).await, None);
    let mut backlog = [(); 3].map(|()| Box::pin(start_large(&busy, RequestCost::Write, ONE_HOUR)));
    assert!(backlog.iter_mut().all(|request| request.now_or_never().is_none()));
    assert_eq!((capacity.window(), capacity.requests()), (Some(1.0), 3));

    assert_eq!(write_refusal(&light).await, None);
    assert_eq!(write_refusal(&busy.admit_lease(None, now).expect("within the rate")).await, None);
    assert!(start_large(&busy, RequestCost::Read, Duration::ZERO).await.is_ok());
    assert_eq!(AdmissionTicket::for_watch(Arc::clone(&busy)).start(RequestCost::Write, now, now).await, Ok(()));
    assert_eq!(write_refusal(&busy).await, Some(AdmissionRefusal::Paced));

    busy.state.turn_queues[RequestCost::Write as usize].lock().cancel(running);
    let [cancelled, second, third] = backlog;
    drop(cancelled);
    for mut request in [second, third] {
        assert!(request.as_mut().now_or_never().is_none(), "a large request yields once");
        assert!(request.now_or_never().is_some_and(|started| started.is_ok()), "it waits for no timer");
    }
    assert_eq!(capacity.requests(), 0);
}

#[tokio::test]
async fn a_token_takes_turns_only_beside_another_one_and_if_both_have_pacing_on() {
    let (capacity, now) = (NodeCapacity::new(1000, 100), clock::monotonic_now());
    let [busy, exempt, lock_holder] = [(); 3].map(|()| capacity.open_account());
    fill_write_window(&busy);
    exempt.set_pacing(false);
    for account in [&busy, &exempt, &busy, &busy.admit_lease(None, now).expect("within the rate"), &busy] {
        assert_eq!((write_refusal(account).await, capacity.window()), (None, None));
    }
    assert!(lock_holder.admit_lease(None, now).is_some());
    assert_eq!(write_refusal(&busy).await, Some(AdmissionRefusal::Paced));
    busy.set_pacing(false);
    assert_eq!(write_refusal(&busy).await, None);
}

#[tokio::test]
async fn requests_that_hang_do_not_block_their_token() {
    let capacity = NodeCapacity::new(1000, 100);
    let busy = capacity.open_account();
    assert_eq!(write_refusal(&capacity.open_account()).await, None);
    let (mut hanging, now) = ([(); 4].map(|()| AdmissionTicket::new(Arc::clone(&busy))), clock::monotonic_now());
    for ticket in &mut hanging {
        ticket.start(RequestCost::Bulk, now, now).await.expect("the first window holds four requests");
    }
    assert!(start_large(&busy, RequestCost::Bulk, Duration::from_secs(30)).await.is_ok());
}

#[tokio::test]
async fn a_token_with_all_connections_makes_room_for_another_and_for_probes() {
    let (table, capacity, now) = (ConnectionTable::new(32, ONE_HOUR), NodeCapacity::new(0, 0), clock::monotonic_now());
    let (greedy, other) = (capacity.open_account(), capacity.open_account());
    let is_evicted = |connection: &ConnectionEntry| connection.evicted().now_or_never().is_some();
    let held: Vec<_> = std::iter::from_fn(|| table.admit(CLIENT, now).filter(|it| it.claim(&greedy))).collect();
    assert_eq!(held.len(), 30);
    let (silent, second) = (table.admit(CLIENT, now).expect("spare"), table.admit(CLIENT, now).expect("spare"));
    assert!(second.claim(&other) && is_evicted(&held[29]) && !is_evicted(&held[0]));
    assert!(table.admit(CLIENT, now).is_none(), "a new connection has time to show its token");
    assert!(table.admit(CLIENT, now + ONE_HOUR).is_some() && is_evicted(&silent));
    drop((held, silent, second));
    assert_eq!((table.count(), table.held_by(&greedy)), (0, 0));
}

#[test]
fn reconnect_storm_does_not_block_health_probes() {
    let (table, now) = (ConnectionTable::new(32, ONE_HOUR), clock::monotonic_now());
    let storm: Vec<_> = std::iter::from_fn(|| table.admit(CLIENT, now)).collect();
    let probe = table.admit(BALANCER, now).expect("the other address has fewer");
    assert!(storm[0].evicted().now_or_never().is_some());
    assert!(table.admit(CLIENT, now).is_none() && probe.evicted().now_or_never().is_none());
}

#[tokio::test]
async fn a_large_request_is_not_starved_by_the_small_ones_of_greedy_tokens() {
    let capacity = NodeCapacity::new(1000, 100);
    let [first, second, quiet] = [(); 3].map(|()| capacity.open_account());
    let take = |account: &Arc<TokenAccount>| take_all(|| AdmissionTicket::new(Arc::clone(account)));
    let mut held = [take(&first), take(&second)];
    let mut large = AdmissionTicket::new(quiet);
    let mut waits = pin!(large.reserve(200, clock::monotonic_now() + ONE_HOUR));
    assert_eq!(waits.as_mut().now_or_never(), None);
    assert!(AdmissionTicket::new(capacity.open_account()).try_hold(10), "a claim does not block a modest token");
    // Whenever one of their requests ends, the greedy tokens take all the memory that they can.
    let is_served = (0..100).any(|turn| {
        held[turn % 2].pop();
        held[0].extend(take(&first));
        held[1].extend(take(&second));
        waits.as_mut().now_or_never() == Some(Ok(()))
    });
    assert!(is_served);
}

#[tokio::test]
async fn small_requests_wait_behind_a_large_one_of_their_token_until_it_is_cancelled() {
    let (capacity, now) = (NodeCapacity::new(1000, 100), clock::monotonic_now());
    let account = capacity.open_account();
    let [mut held, mut large, mut small] = [(); 3].map(|()| AdmissionTicket::new(Arc::clone(&account)));
    held.hold(700);
    {
        let mut large_waits = Box::pin(large.reserve(200, now + ONE_HOUR));
        let mut small_waits = pin!(small.reserve(10, now + ONE_HOUR));
        assert_eq!([large_waits.as_mut().now_or_never(), small_waits.as_mut().now_or_never()], [None; 2]);
        drop(large_waits);
        assert_eq!(small_waits.now_or_never(), Some(Ok(())));
    }
    drop((held, large, small));
    assert_eq!((capacity.memory().0, capacity.requests()), (0, 0));
}

#[tokio::test]
async fn a_cancelled_request_withdraws_its_claim() {
    let capacity = NodeCapacity::new(1000, 100);
    let busy = capacity.open_account();
    let [mut held, mut stuck] =
        [AdmissionTicket::new(Arc::clone(&busy)), AdmissionTicket::new(capacity.open_account())];
    let mut large = AdmissionTicket::new(capacity.open_account());
    held.hold(100);
    stuck.hold(750);
    let mut waits = Box::pin(large.reserve(200, clock::monotonic_now() + ONE_HOUR));
    assert!(waits.as_mut().now_or_never().is_none() && !held.try_hold(110));
    drop(waits);
    assert!(held.try_hold(110));
}

const TRANSFERS: [TransferKind; 4] =
    [TransferKind::Listing, TransferKind::Source, TransferKind::Pull, TransferKind::Hints];

#[test]
fn every_kind_of_transfer_advances_while_clients_fill_the_budget() {
    let capacity = NodeCapacity::new(1000, 100);
    let mut clients = AdmissionTicket::new(capacity.open_account());
    clients.hold(1000);
    let first = TRANSFERS.map(|kind| capacity.reserve(kind, 30).now_or_never().expect("one page at a time"));
    assert_eq!((capacity.memory().0, capacity.transfer_bytes()), (1120, 120));
    let mut second = pin!(capacity.reserve(TransferKind::Pull, 30));
    assert!(second.as_mut().now_or_never().is_none());
    drop(first);
    assert!(second.now_or_never().is_some());
    assert_eq!((capacity.memory().0, capacity.transfer_bytes()), (1000, 0));
}

#[tokio::test]
async fn transfers_leave_half_of_the_budget_to_clients_and_wake_them() {
    let capacity = NodeCapacity::new(1000, 100);
    let fill = |kind| std::iter::from_fn(|| capacity.reserve(kind, 25).now_or_never()).collect::<Vec<_>>();
    let transfers = TRANSFERS.map(fill);
    assert_eq!((capacity.memory().0, capacity.transfer_bytes()), (500, 500));
    let account = capacity.open_account();
    let requests = take_all(|| AdmissionTicket::new(Arc::clone(&account)));
    assert_eq!(requests.len(), 37, "three quarters of the rest");
    let mut next = AdmissionTicket::new(account);
    let mut waits = pin!(next.reserve(10, clock::monotonic_now() + ONE_HOUR));
    assert_eq!(waits.as_mut().now_or_never(), None);
    drop(transfers);
    assert_eq!(waits.now_or_never(), Some(Ok(())));
}
