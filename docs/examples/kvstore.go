// Retries, a lock and a watch for kvstore. docs/usage/other-languages.md has the variables that they need.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

var urls = strings.Split(os.Getenv("KV_URLS"), ",")
var current atomic.Int64

// A TLS config turns off HTTP/2, which would keep using its connection to a hung node. By default Go keeps only two
// idle connections, so concurrent calls would each need a new handshake.
var client = http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{}, MaxIdleConnsPerHost: 256}}

// retry sends a request until read accepts a response. The timer ends an attempt after 3 s, unless read resets it.
func retry(ctx context.Context, method, path, body string, header http.Header, read func(*http.Response, *time.Timer) error) error {
	for {
		node := current.Load()
		request, err := http.NewRequest(method, urls[int(node)%len(urls)]+path, strings.NewReader(body))
		if err != nil {
			return err
		}
		request.Header = header.Clone()
		request.Header.Set("Authorization", "Bearer "+os.Getenv("KV_TOKEN"))

		attempt, cancel := context.WithCancel(ctx)
		timer := time.AfterFunc(3*time.Second, cancel)
		response, err := client.Do(request.WithContext(attempt))
		if err == nil {
			err = errors.New(response.Status)
			if response.StatusCode < 500 && response.StatusCode != 429 {
				err = read(response, timer)
			}
			response.Body.Close()
		}
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}

		log.Print("kvstore: retrying after: ", err)
		if current.CompareAndSwap(node, node+1) {
			client.CloseIdleConnections() // Behind a load balancer, they may lead to the same node.
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func uuidV7() string {
	ms, r := time.Now().UnixMilli(), make([]byte, 10)
	if _, err := rand.Read(r); err != nil {
		panic(err)
	}
	r[0], r[2] = r[0]&0x0f|0x70, r[2]&0x3f|0x80
	return fmt.Sprintf("%08x-%04x-%x-%x-%x", ms>>16, ms&0xffff, r[:2], r[2:4], r[4:])
}

type Result struct {
	Status int
	Header http.Header
	Body   string
}

// Send applies a request at most once. 404 and 412 are results. After an error, a write may have been applied.
func Send(ctx context.Context, method, path, body string, header http.Header) (Result, error) {
	if method != "GET" {
		header = header.Clone()
		header.Set("Idempotency-Key", uuidV7())
	}
	return SendRepeatable(ctx, method, path, body, header)
}

// SendRepeatable is cheaper than Send, but may apply a write twice, even after a later one.
func SendRepeatable(ctx context.Context, method, path, body string, header http.Header) (result Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	err = retry(ctx, method, path, body, header, func(response *http.Response, _ *time.Timer) error {
		text, err := io.ReadAll(response.Body)
		result = Result{response.StatusCode, response.Header, string(text)}
		return err
	})
	if err == nil && result.Status >= 400 && result.Status != 404 && result.Status != 412 {
		err = errors.New(result.Body)
	}
	return result, err
}

const lockTTL = 15 * time.Second

// acquire waits for a lock. It also returns the start of the lease, which counts from the first attempt.
func acquire(ctx context.Context, path string) (held Result, sent time.Time, err error) {
	host, _ := os.Hostname()
	holder := fmt.Sprintf("%s:%d", host, os.Getpid())
	for ; ; time.Sleep(250 * time.Millisecond) {
		// A refused write needs the disks of the replicas, and a read does not.
		if held, err = Send(ctx, "GET", path, "", http.Header{}); err != nil {
			return held, sent, err
		}
		if held.Status != 404 {
			continue
		}

		// A cancelled write could take the lock, and nobody would release it.
		sent = time.Now()
		held, err = Send(context.Background(), "PUT", path+"?ttl="+lockTTL.String(), holder, http.Header{"If-None-Match": {"*"}})
		if err != nil || (held.Status == 201 && time.Since(sent) < lockTTL) {
			return held, sent, err
		}
	}
}

// WithLock waits for a lock and runs work, whose context ends with ctx or if the lock is lost.
func WithLock(ctx context.Context, name string, work func(ctx context.Context, token string) error) error {
	path := "/v1/kv/" + url.PathEscape(name)
	held, sent, err := acquire(ctx, path)
	if err != nil {
		return err
	}

	// The lease outlives ctx, so that the lock is renewed while the work shuts down, and then released.
	lease, lose := context.WithCancel(context.Background())
	defer lose()
	expiry := time.AfterFunc(lockTTL-time.Since(sent), lose)
	defer expiry.Stop()

	working, stopWork := context.WithCancel(ctx)
	go func() { <-lease.Done(); stopWork() }()
	done := make(chan error)
	go func(token string) { done <- work(working, token) }(held.Header.Get("Kv-Version"))

	for lease.Err() == nil {
		mine := http.Header{"If-Match": {held.Header.Get("ETag")}, "Kv-Priority": {"lease"}}
		select {
		case err = <-done:
			if released, failed := Send(lease, "DELETE", path, "", mine); failed != nil || released.Status != 204 {
				return errors.New("the lock may have been lost")
			}
			return err
		case <-time.After(lockTTL/3 - time.Since(sent)):
		}

		sent = time.Now()
		if held, err = Send(lease, "POST", path+"?op=renew&ttl="+lockTTL.String(), "", mine); err != nil || held.Status != 204 {
			lose()
		}
		expiry.Reset(lockTTL - time.Since(sent))
	}
	<-done
	return errors.New("the lock was lost")
}

type Event struct {
	Type  string
	Key   string `json:"text"`
	Value []byte
}

// Watch reports the values under a prefix and then their changes, until the context ends or a node refuses.
func Watch(ctx context.Context, prefix string, handle func(Event)) (refusal error) {
	path, header := "/v1/kv-watch?plus=space&prefix="+url.QueryEscape(prefix), http.Header{}
	if err := retry(ctx, "GET", path, "", header, func(response *http.Response, timer *time.Timer) error {
		if response.StatusCode != 200 {
			refusal = errors.New(response.Status)
			return nil
		}
		lines, id := bufio.NewReader(response.Body), header.Get("Last-Event-ID")
		for {
			timer.Reset(25 * time.Second) // A node sends a line at least every 10 s.
			line, err := lines.ReadString('\n')
			if err != nil {
				return err
			}
			switch field, value, _ := strings.Cut(strings.TrimSpace(line), ": "); field {
			case "id":
				id = value
			case "data":
				var event Event
				if err := json.Unmarshal([]byte(value), &event); err != nil {
					return err
				}
				handle(event)
			case "":
				header.Set("Last-Event-ID", id)
			}
		}
	}); err != nil {
		return err
	}
	return refusal
}
