package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

const (
	// machineAddresses is the number of addresses that machines can get, from 10.99.0.1 upwards.
	// The router accepts sessions from all of them.
	machineAddresses = 9
	// routerHost and pagerHost are the last bytes of the addresses of BIRD and the alert receiver.
	routerHost, pagerHost = 12, 254
	routerASN             = 65020
	// conditionTimeout is how long a Life waits for a condition. It allows for a router that keeps
	// a dead node's rules for 90 s, and for a busy machine.
	conditionTimeout = 3 * time.Minute
	// conditionInterval is the time between two tests of a condition.
	conditionInterval = 500 * time.Millisecond
)

// Life is a cluster that an operator sets up and maintains as docs/guide/cluster.md says. Each of
// its machines runs a node and a collector from the files that `tidegate init` wrote. Create it
// with NewLife, and release it with Close.
type Life struct {
	cluster
	// draws selects the steps. It is separate from rng, so that a run with the same seed and a list
	// of the same steps selects the same nodes.
	draws *rand.Rand
	// first is the node on whose machine init ran. That machine keeps the certificate authority and
	// its address, even after the node has left the cluster.
	first *node
	// machines, names and files count the machines, node names, and logs and backups so far.
	machines, names, files int
	conns                  []*grpc.ClientConn
	exporter               *exporter
	pager                  *pager

	// routerMu guards router, and is held while the router is down.
	routerMu sync.Mutex
	router   routers.Router
	// writeMu guards writes, and is held by each write and by steps that permit none.
	writeMu sync.Mutex
	writes  acknowledged

	attacks []*attack
	backup  *backup // the latest one, or nil
	// revoked lists the tokens that were revoked after a backup had stored them.
	revoked []string
	// wrongClock is the node whose clock is off, or nil.
	wrongClock *node
	// onRelease is true while the nodes run the last release, and unfinalized from their upgrade
	// until `cluster finalize`.
	onRelease, unfinalized bool
}

// NewLife creates a lab with a router that exports flows, and an alert receiver. The first step
// founds the cluster. The field Previous of cfg must be the last release.
func NewLife(ctx context.Context, cfg Config) (_ *Life, err error) {
	l := &Life{cluster: newCluster(cfg), draws: rand.New(rand.NewPCG(cfg.Seed, 2)), writes: newAcknowledged()}
	var addresses []netip.Addr
	for i := range byte(machineAddresses) {
		addresses = append(addresses, labAddress(i+1))
	}
	if l.lab, err = routers.New(routers.Config{Neighbours: addresses, ASN: nodeASN}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	if err := l.lab.Bridge(subnetBits, labAddress(routerHost), labAddress(pagerHost)); err != nil {
		return nil, err
	}
	if l.exporter, err = startExporter(l.lab.Namespace(), cfg.Seed); err != nil {
		return nil, err
	}
	if l.pager, err = startPager(l.lab.Namespace()); err != nil {
		return nil, err
	}
	return l, l.startRouter(ctx)
}

func (l *Life) startRouter(ctx context.Context) (err error) {
	l.router, err = l.lab.StartBIRD(ctx, labAddress(routerHost), routerASN)
	return err
}

// Close ends all processes, and removes the lab.
func (l *Life) Close() error {
	var err error
	if l.exporter != nil {
		err = l.exporter.close()
	}
	if l.pager != nil {
		err = errors.Join(err, l.pager.server.Close())
	}
	for _, c := range l.conns {
		err = errors.Join(err, c.Close())
	}
	return errors.Join(err, l.lab.Close())
}

// Keep copies the logs of the nodes, collectors and local commands, and the alerts, to dir.
func (l *Life) Keep(dir string) error { return errors.Join(l.keepLogs(dir), l.pager.save(dir)) }

// possibleSteps returns the steps that can be taken now.
func (l *Life) possibleSteps() []step {
	if l.first == nil {
		return foundingSteps()
	}
	return slices.DeleteFunc(l.steps(), func(s step) bool { return s.impossible || l.onRelease && !s.onRelease })
}

// Draw returns the name of a random step that can be taken now.
func (l *Life) Draw() string {
	steps := l.possibleSteps()
	return steps[l.draws.IntN(len(steps))].name
}

// Do takes the named step while clients write and attacks continue, and then checks the cluster.
// After an error, the Life is good only for Keep and Close.
func (l *Life) Do(ctx context.Context, name string) error {
	var names []string
	for _, s := range l.possibleSteps() {
		names = append(names, s.name)
		if s.name != name {
			continue
		}
		began := time.Now()
		l.cfg.Log("%s", name)
		if err := l.take(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		stepped := time.Now()
		if err := l.check(ctx); err != nil {
			return fmt.Errorf("after %s: %w", name, err)
		}
		l.cfg.Log("  done in %.0f s, and checked in %.0f s", stepped.Sub(began).Seconds(), time.Since(stepped).Seconds())
		return nil
	}
	return fmt.Errorf("cannot take the step %q now; choose from %s", name, strings.Join(names, ", "))
}

// take takes a step. Meanwhile, it writes to the nodes that were members before the step, and
// watches that the router keeps the permanent rule.
func (l *Life) take(ctx context.Context, s step) error {
	if l.first == nil {
		return s.do(l, ctx)
	}
	// A collector that an earlier step has killed returns now.
	for _, n := range l.nodes {
		if n.collector == nil {
			if err := l.startCollector(n); err != nil {
				return err
			}
		}
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stepping, done := context.WithCancel(ctx)
	var wg sync.WaitGroup
	repeat := func(f func() error) {
		wg.Go(func() {
			for sleep.For(stepping, time.Second) == nil {
				if err := f(); err != nil {
					fail(err)
				}
			}
		})
	}
	conns := l.connections()
	repeat(func() error {
		l.writeMu.Lock()
		defer l.writeMu.Unlock()
		if stepping.Err() != nil {
			return nil
		}
		return l.writes.change(ctx, conns)
	})
	repeat(func() error { return l.checkPermanentRule(ctx) })
	if err := s.do(l, ctx); err != nil {
		fail(err)
	}
	done()
	wg.Wait()
	return context.Cause(ctx)
}

// connections returns the administrator's connections to the members.
func (l *Life) connections() (conns []*grpc.ClientConn) {
	for _, n := range l.nodes {
		conns = append(conns, n.api)
	}
	return conns
}

// await waits until cond returns nil. The text want describes the condition in the error.
func await(ctx context.Context, want string, cond func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, conditionTimeout, fmt.Errorf("waited %v in vain for %s", conditionTimeout, want))
	defer cancel()
	return routers.Until(ctx, conditionInterval, func(ctx context.Context) error {
		// An attempt ends early, because a call to a machine that has gone is never answered.
		ctx, cancel := context.WithTimeout(ctx, conditionTimeout/10)
		defer cancel()
		return cond(ctx)
	})
}

// inTurn calls the functions in order, until one fails.
func inTurn(actions ...func() error) error {
	for _, action := range actions {
		if err := action(); err != nil {
			return err
		}
	}
	return nil
}

// each calls f for the nodes in order, until it fails.
func each(nodes []*node, f func(*node) error) error {
	for _, n := range nodes {
		if err := f(n); err != nil {
			return err
		}
	}
	return nil
}
