"""A Go program with clientv3 and its `concurrency` package runs unchanged, also through the loss of the leader: `tests/run --long clients`."""

from pathlib import Path

from etcd.harness import ETCD, leader_of, port_of
from kit import Child, Cluster, equal, temporary_directory

PROGRAM = """
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func count(etcd *clientv3.Client, mutex *concurrency.Mutex) {
	must(0, mutex.Lock(ctx))
	number, _ := strconv.Atoi(string(must(etcd.Get(ctx, "count")).Kvs[0].Value))
	must(etcd.Put(ctx, "count", strconv.Itoa(number+1)))
	must(0, mutex.Unlock(ctx))
	must(concurrency.NewSTM(etcd, func(stm concurrency.STM) error {
		stm.Put("marks", stm.Get("marks")+"x")
		return nil
	}))
}

func main() {
	etcd := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]}))
	must(0, etcd.Sync(ctx))
	changes := etcd.Watch(ctx, "count", clientv3.WithRev(must(etcd.Put(ctx, "count", "0")).Header.Revision))
	var group sync.WaitGroup
	for worker := 0; worker < 8; worker++ {
		group.Add(1)
		go func() {
			mutex := concurrency.NewMutex(must(concurrency.NewSession(etcd)), "job")
			for turn := 0; turn < 10; turn++ {
				count(etcd, mutex)
			}
			group.Done()
		}()
	}
	group.Wait()

	session := must(concurrency.NewSession(etcd, concurrency.WithTTL(10)))
	election := concurrency.NewElection(session, "boss")
	must(0, election.Campaign(ctx, "ann"))
	fmt.Println(len(etcd.Endpoints()), len(must(etcd.Get(ctx, "marks")).Kvs[0].Value))

	// The test kills the leader now. The session must outlast its TTL.
	select {
	case <-session.Done():
		panic("the session has ended")
	case <-time.After(15 * time.Second):
	}
	must(etcd.Put(ctx, "count", "81"))
	for next := 0; next <= 81; {
		for _, event := range (<-changes).Events {
			if string(event.Kv.Value) != strconv.Itoa(next) {
				panic(event)
			}
			next++
		}
	}
	fmt.Println(string(must(election.Leader(ctx)).Kvs[0].Value))
}
"""


def test_clientv3():
    directory = temporary_directory()
    (directory / "main.go").write_text(PROGRAM)
    debian = {"GOPATH": "/usr/share/gocode", "GO111MODULE": "off", "GOCACHE": str(Path.home() / ".cache/dolomedes-clients/go")}
    Child("go", "build", "main.go", cwd=directory, environment=debian).finish(timeout=280)

    cluster = Cluster(3, ETCD, bootstrap=["--groups", 1])
    cluster.wait_until_all_vote()
    leader = leader_of(cluster)
    program = Child(directory / "main", f"127.0.0.1:{port_of(leader)}")
    program.wait_for("the election", lambda: program.stdout)
    leader.kill()
    equal(program.finish().stdout, "3 80\nann\n")
