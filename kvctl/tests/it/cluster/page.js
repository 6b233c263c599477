// Runs in the dashboard: gives it made-up documents and returns the results that differ from the expected ones.
(async () => {
  const { conditionsOf, eventsOf, heldOf, lastHour, quantile, requestsOf, verdictOf } = await import("/ui/judge.js");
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
  check("nobody", verdictOf(undefined, "no node could be reached").sentence, "No node could be reached.");

  // Each node knows of a backup that started so many seconds ago, with a limit of 100 s.
  const overdue = (...ages) => {
    const backup = (age) => ({ started_micros: (new Date(at("00")) - age * 1000) * 1000, max_age_seconds: 100 });
    const nodes = [{}, ...ages.map((age) => ({ report: { backup: backup(age) } }))];
    return conditionsOf({ at: at("00"), conditions: [], nodes }).map(({ seconds }) => seconds);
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
kvnode_http_requests_total{op="view",code="200"} 9
kvnode_http_request_duration_seconds_bucket{le="0.1",op="get"} 5
kvnode_http_request_duration_seconds_bucket{le="+Inf",op="get"} 10`;
  const { reads, writes, failed, buckets } = requestsOf(metrics);
  check("requests", [reads, writes, failed], [7, 2, 2]);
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
  // The second node's clock is an hour ahead, and it was started anew before its last point.
  const loads = [
    load(100, [point(70, 1, [1, 0, 0]), point(80, 11, [6, 5, 0]), point(90, 13, [7, 5, 1])]),
    load(3700, [point(3669, 5, [5, 0, 0]), point(3680, 6, [6, 0, 0]), point(3690, 2, [2, 0, 0])]),
  ];
  check(
    "the last hour",
    lastHour(loads).map(({ ago, seconds, sums }) => [ago, seconds, sums.reads, [...sums.buckets.values()]]),
    [
      [20, 10, 11, [6, 11, 11]],
      [10, 10, 2, [1, 1, 2]],
    ],
  );
  return wrong;
})();
