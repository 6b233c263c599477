// Drives docs/examples/kvstore.go, as described in kvnode/tests/it/clients/manual.rs.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptrace"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func call(method, key, body string) Result {
	result, err := Send(context.Background(), method, "/v1/kv/"+key, body, http.Header{})
	check(err)
	return result
}

func repeatUntilStopped(step func(number int)) (count int) {
	for ; call("GET", "stop", "").Status == 404; time.Sleep(10 * time.Millisecond) {
		count++
		step(count)
	}
	return count
}

func increment(number int) {
	if got := call("POST", "go%20app/counter?op=increment", "").Body; got != strconv.Itoa(number) {
		log.Fatalf("increment %d returned %s", number, got)
	}
}

func takeTurn(int) {
	check(WithLock(context.Background(), "lock", func(context.Context, string) error {
		turns, err := strconv.Atoi(call("GET", "turns", "").Body)
		call("PUT", "turns", strconv.Itoa(turns+1))
		return err
	}))
}

const crowd = 100

func together(step func(number int)) {
	var running sync.WaitGroup
	running.Add(crowd)
	for number := 0; number < crowd; number++ {
		go func(number int) { step(number); running.Done() }(number)
	}
	running.Wait()
}

func callTogether() {
	var connections atomic.Int64
	ctx := httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{TLSHandshakeStart: func() { connections.Add(1) }})
	for round := 0; round < 10; round++ {
		together(func(int) {
			_, err := Send(ctx, "POST", "/v1/kv/calls?op=increment", "", http.Header{})
			check(err)
		})
	}
	// Each failover needs new connections.
	if connections.Load() > (2+current.Load())*crowd {
		log.Fatalf("%d callers opened %d connections", crowd, connections.Load())
	}
}

func shutDownWhileHolding() {
	ctx, shutdown := context.WithCancel(context.Background())
	defer shutdown()
	check(WithLock(ctx, "lock", func(work context.Context, _ string) error {
		shutdown()
		<-work.Done()
		return nil
	}))
	if held := call("GET", "lock", ""); held.Status != 404 {
		log.Fatalf("%s still holds the lock", held.Body)
	}
}

func main() {
	if len(os.Args) > 1 {
		callTogether()
		together(takeTurn)
		shutDownWhileHolding()
		return
	}

	var watched atomic.Value
	go func() {
		check(Watch(context.Background(), "go app/", func(event Event) {
			if event.Type == "put" && event.Key == "go app/counter" {
				watched.Store(string(event.Value))
			}
		}))
	}()
	var turns sync.WaitGroup
	turns.Add(1)
	go func() {
		fmt.Println(repeatUntilStopped(takeTurn))
		turns.Done()
	}()
	check(WithLock(context.Background(), "go leader", func(context.Context, string) error {
		for last := strconv.Itoa(repeatUntilStopped(increment)); watched.Load() != last; {
			time.Sleep(10 * time.Millisecond)
		}
		return nil
	}))
	turns.Wait()
	err := WithLock(context.Background(), "go leader", func(lease context.Context, _ string) error {
		call("DELETE", "go%20leader", "")
		<-lease.Done()
		return nil
	})
	if err == nil {
		log.Fatal("a lost lock was not reported")
	}
}
