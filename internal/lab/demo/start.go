package demo

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultPollInterval is the interval at which waitUntil checks its condition.
const defaultPollInterval = 25 * time.Millisecond

// waitUntil calls the function done every defaultPollInterval until it returns true or an error,
// for at most waitTimeout.
func waitUntil(ctx context.Context, description string, done func(context.Context) (bool, error)) error {
	return poll(ctx, defaultPollInterval, description, done)
}

// poll calls the function done at the given interval until it returns true or an error, for at most
// waitTimeout. The description appears in the timeout error.
func poll(ctx context.Context, interval time.Duration, description string, done func(context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("timed out after %s waiting for %s", output.FormatDuration(waitTimeout), description))
	defer cancel()
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		ok, err := done(ctx)
		if ok || err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-t.C:
		}
	}
}

// startUp starts the collector and the nodes, waits for a leader, and applies the sample inventory.
func (d *demo) startUp(ctx context.Context) error {
	began := time.Now()
	if err := d.lab.startProcess(&d.lab.collector.process); err != nil {
		return err
	}
	for _, m := range d.lab.members {
		if err := d.lab.startProcess(&m.process); err != nil {
			return err
		}
	}
	d.screen.printFact("Everything listens on loopback. Certificates, raft data and logs are in %s.", d.lab.dir)
	for _, m := range d.lab.members {
		if err := d.waitNodeReady(ctx, m); err != nil {
			return err
		}
	}
	took := time.Since(began)
	st, err := d.waitClusterServing(ctx, len(d.lab.members))
	if err != nil {
		return err
	}
	if err := d.screen.check(d.leader != nil, "All nodes are ready after %s; %s is the leader.", formatMillis(took), st.GetLeader()); err != nil {
		return err
	}
	return d.loadInventory(ctx)
}

// waitClusterServing waits until the cluster has a leader and exactly n nodes are serving. It
// stores the leader in d.leader.
func (d *demo) waitClusterServing(ctx context.Context, n int) (*pb.StatusResponse, error) {
	var st *pb.StatusResponse
	err := waitUntil(ctx, fmt.Sprintf("a leader and %d serving nodes", n), func(ctx context.Context) (bool, error) {
		var err error
		if st, err = d.admin.Cluster.Status(ctx, &pb.StatusRequest{}); err != nil {
			return false, fmt.Errorf("cannot query the cluster status: %w", err)
		}
		serving := 0
		for _, node := range st.GetNodes() {
			if node.GetAnswered() && node.GetServing() {
				serving++
			}
		}
		d.leader = d.lab.memberByID(st.GetLeader())
		return d.leader != nil && serving == n, nil
	})
	return st, err
}

// inventoryDocuments returns the documents of the sample inventory, with the port of the demo's
// router filled in.
func (d *demo) inventoryDocuments() ([]*pb.Document, error) {
	var out []*pb.Document
	for name, text := range map[string]string{"inventory.yaml": sampleInventory, "router.yaml": sampleRouter} {
		docs, err := manifest.Parse(name, []byte(text))
		if err != nil {
			return nil, err
		}
		for _, doc := range docs {
			if r := doc.Proto.GetRouter(); r != nil {
				r.Port = uint32(d.router.Addr().Port())
			}
			out = append(out, doc.Proto)
		}
	}
	return out, nil
}

func (d *demo) loadInventory(ctx context.Context) error {
	docs, err := d.inventoryDocuments()
	if err != nil {
		return err
	}
	began := time.Now()
	r, err := d.admin.Inventory.Apply(ctx, &pb.ApplyRequest{RequestId: "demo-inventory", Reason: "demo inventory", Documents: docs})
	if err != nil {
		return fmt.Errorf("cannot apply the inventory: %w", err)
	}
	took := time.Since(began)
	if err := d.screen.check(len(r.GetPlan().GetAdded()) == len(docs), "The inventory is committed after %s: 3 customers with %d links, 2 protected blocks, 3 policies, router edge1.",
		formatMillis(took), r.GetPlan().GetLinksAfter()); err != nil {
		return err
	}
	for _, l := range []struct {
		address, customer string
		protected         bool
	}{{"203.0.113.10", "uni-a", false}, {"203.0.113.5", "uni-a", true}} {
		if err := d.checkLookup(ctx, l.address, l.customer, l.protected); err != nil {
			return err
		}
	}
	return d.waitBGPSessions(ctx, began)
}

// checkLookup looks up an address and checks its customer and whether it is protected. The lookup
// must go to the node that accepted the inventory, because that node has applied the write before
// acknowledging it.
func (d *demo) checkLookup(ctx context.Context, address, customer string, protected bool) error {
	r, err := d.operator.Inventory.Lookup(ctx, &pb.LookupRequest{Address: address})
	if err != nil {
		return fmt.Errorf("cannot look up %s: %w", address, err)
	}
	ok := r.GetProtected() == protected && r.GetCustomer() == customer
	return d.screen.check(ok, "%s", r.GetText())
}

// waitBGPSessions waits until every node has established a BGP session with the router.
func (d *demo) waitBGPSessions(ctx context.Context, since time.Time) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("not every node has a session with the router after %s", output.FormatDuration(waitTimeout)))
	defer cancel()
	for _, m := range d.lab.members {
		if _, err := d.router.WaitSession(ctx, netip.MustParseAddr(m.RouterID)); err != nil {
			return err
		}
	}
	d.screen.printFact("Each node has established a BGP session with edge1 after %s.", formatMillis(time.Since(since)))
	return nil
}

// connectDetectorToFollower connects the simulated detector to a follower, so that its signals are
// forwarded and its stream survives the leader's crash. It reconnects if that node has become the
// leader since the last call, which can happen on a busy machine.
func (d *demo) connectDetectorToFollower(ctx context.Context) error {
	if _, err := d.waitClusterServing(ctx, len(d.lab.members)); err != nil {
		return err
	}
	if d.detector != nil {
		if d.detector.node != d.leader.ID {
			return nil
		}
		d.detector.close()
	}
	for _, m := range d.lab.members {
		if m == d.leader {
			continue
		}
		var err error
		if d.detector, err = newDetector(ctx, m, d.lab.tlsDir(auth.Detector)); err != nil {
			return err
		}
		d.screen.printFact("The detector %s connects to the follower %s, which forwards its signals to the leader.", principalName(auth.Detector), m.ID)
		return nil
	}
	return os.ErrNotExist
}
