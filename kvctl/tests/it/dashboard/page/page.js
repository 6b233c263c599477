// Runs in the dashboard: gives it made-up documents and returns the results that differ from the expected ones.
(async () => {
  const { between, conditionsOf, eventsOf, heldOf, lastHour, quantile, requestsOf, secondsSinceRemoval, stateOf, together, transfersOf, verdictOf } = await import("/ui/judge.js");
  const wrong = [];
  const check = (what, found, expected) => {
    if (JSON.stringify(found) !== JSON.stringify(expected)) wrong.push({ what, found, expected });
  };

  // Epochs of one second, and one by an author whose clock is behind, stay in the order of their numbers.
  const at = (second) => `2026-01-01T00:00:${second}Z`;
  const epochs = ["05", "05", "03"].map((second, index) => ({ epoch: index + 1, at: at(second), text: "" }));
  const events = ["01.5", "05.2", "09.0"].map((second) => ({ at: at(second), severity: "notice", text: second }));
  check(
    "events",
    eventsOf({ events }, epochs).map(({ text }) => text),
    ["09.0", "epoch 3: ", "epoch 2: ", "epoch 1: ", "05.2", "01.5"],
  );
  check("nobody", verdictOf("stale", { error: "no node could be reached" }).sentence, "No node could be reached.");
  const replies = [[], [{ health: {} }, 0], [{ health: {} }, 600], [{ trouble: { status: 429 } }, 0], [{ trouble: { status: 401 } }, 0]];
  check("states", replies.map((reply) => stateOf(...reply)), ["loading", "live", "stale", "stale", "signed-out"]);

  // The second round of a ring change, in which one of the two receivers does not report yet.
  const texts = ["9 partitions begin to move", "ring change complete", "added a3; 61 partitions begin to move, and 24 follow", "24 partitions begin to move"];
  const moves = { transfers: [{ done: 3, total: 10 }, { total: 10 }] };
  const bars = transfersOf(moves, { change: { moving: Array(20) } }, texts.map((text) => ({ text })));
  check("moves", bars.map(({ done, total }) => [done, total]), [[68, 85]]);

  // Each node knows of a backup that started so many seconds ago, with a limit of 100 s.
  const overdue = (...ages) => {
    const backup = (age) => ({ started_micros: (new Date(at("00")) - age * 1000) * 1000, max_age_seconds: 100 });
    const nodes = [{}, ...ages.map((age) => ({ report: { backup: backup(age) } }))];
    return conditionsOf({ at: at("00"), conditions: [], nodes }, String).map(({ seconds }) => seconds);
  };
  check("backups", [overdue(), overdue(500, 99), overdue(500, 130), overdue(130, -3600)], [[], [], [30], [30]]);

  const batches = 'kvnode_http_requests_total{op="batch",code="200"} 2\n';
  const counted = `${batches}kvnode_batch_operations_total{kind="write",outcome="ok"} 150
kvnode_batch_operations_total{kind="read",outcome="failed"} 50`;
  check(
    "batches",
    [batches, counted].map(requestsOf).map(({ reads, writes, failed }) => [reads, writes, failed]),
    [
      [0, 2, 0],
      [50, 150, 50],
    ],
  );

  const metrics = `kvnode_http_requests_total{op="get",code="200"} 7
kvnode_http_requests_total{op="put",code="503"} 2.0
kvnode_http_requests_total{op="get",code="401"} 1
kvnode_http_requests_total{op="put",code="403"} 2
kvnode_http_requests_total{op="list",code="429"} 4
kvnode_http_requests_total{op="view",code="200"} 9
kvnode_http_request_duration_seconds_bucket{le="0.1",op="get"} 5
kvnode_http_request_duration_seconds_bucket{le="+Inf",op="get"} 10`;
  const { reads, writes, failed, refused, buckets } = requestsOf(metrics);
  check("requests", [reads, writes, failed, refused], [7, 2, 2, 7]);
  check(
    "quantiles",
    [quantile(buckets, 0.25), quantile(buckets, 0.99), quantile(new Map(), 0.5)],
    [0.05, 0.1, undefined],
  );

  const replica = (etag, answered = true) => ({ node: "a1", zone: "a", answered, etag, tombstone: false });
  const replicas = [replica('"b-1-0"'), replica('"a-9-0"'), replica(undefined), replica(undefined, false)];
  check(
    "copies",
    heldOf({ replicas }).map(([, , held]) => held),
    ["the newest value", "an older version", "nothing", "no response"],
  );
  const point = (at, reads, took) => ({ at_micros: at * 1e6, reads, writes: 0, failed: 0, took });
  const load = (now, points) => ({ now_micros: now * 1e6, bounds_micros: [100, 200], points });
  // Each node serves one read a second. The second has a clock that is an hour ahead, and was started 25 s ago.
  const steady = (now, ...times) => load(now, times.map((at) => point(at, at - times[0], [at - times[0], 0, 0])));
  const loads = [steady(100, 57, 67, 77, 87, 97, 100), steady(3700, 3675, 3685, 3695, 3700)];
  const steps = (...more) => lastHour(loads, ...more).map(({ ago, sums, isComplete }) => [ago, Math.round(sums.reads), isComplete]);
  check("the last hour", steps(2), [[30, 10, false], [20, 10, false], [10, 20, true], [0, 20, true]]);
  check("a node that does not respond", steps(3).map((step) => step[2]), [false, false, false, false]);
  const since = secondsSinceRemoval({ at: at("20") }, [{ at: at("05"), text: "removed a2; ring change complete" }]);
  check("a node that was removed", steps(2, since).map((step) => step[2]), [false, false, false, true]);

  const sample = (...processes) => new Map(processes.map(([node, started]) => [node, { started, sums: together([]) }]));
  const others = [[["a", 1], ["b", 1]], [["a", 1], ["b", 2]], [["a", 1]], [["a", 1], ["b", 1], ["c", 1]]];
  check("samples", others.map((other) => between(sample(...others[0]), sample(...other), []).isComplete), [true, false, false, false]);
  return wrong;
})();
