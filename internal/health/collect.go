package health

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the numbers of attacks, mitigations and lines to request for Facts. The API lists the
// most urgent attacks and the fullest lines first.
const (
	MaxAttacks     = 5000
	MaxMitigations = 500
	MaxLines       = 100
)

// linesTimeout keeps a slow flow store from delaying the status.
const linesTimeout = 2 * time.Second

// Collect fetches the facts that go with the status of a cluster. It makes the calls concurrently,
// because several of them wait for unreachable nodes, and records their errors in Facts.Failures.
// The caller must set Facts.Now.
func Collect(ctx context.Context, api pb.Clients, cluster *pb.StatusResponse) Facts {
	f := Facts{Cluster: cluster, Failures: map[string]string{}}
	var mu sync.Mutex // guards f.Failures
	var all sync.WaitGroup
	fetch := func(part string, call func() error) {
		all.Go(func() {
			if err := call(); err != nil {
				mu.Lock()
				defer mu.Unlock()
				f.Failures[part] = status.Convert(err).Message()
			}
		})
	}
	fetch(Routers, func() (err error) {
		f.Peers, err = api.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
		return err
	})
	fetch(Circuits, func() (err error) {
		f.Upstreams, err = api.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
		return err
	})
	fetch(Scrubbers, func() (err error) {
		f.Scrubbers, err = api.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
		return err
	})
	fetch(Incidents, func() error { return f.fetchAttacks(ctx, api) })
	all.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, linesTimeout)
		defer cancel()
		// A node needs no flow store, and the attack list says if the node's store has failed.
		lines, err := api.Load.ListLines(ctx, &pb.ListLinesRequest{Limit: MaxLines})
		f.Lines, f.LinesMeasured, f.LinesFailed = lines.GetLines(), lines.GetSampled() != nil, err != nil
	})
	all.Wait()
	return f
}

// fetchAttacks sets the fields Attacks, Urgent and Active, or none of them if a call fails.
func (f *Facts) fetchAttacks(ctx context.Context, api pb.Clients) error {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: MaxAttacks, HideHarmless: true})
	if err != nil {
		return err
	}
	urgent, err := UrgentAttacks(ctx, api.Incidents, list, "")
	if err != nil {
		return err
	}
	active, err := api.Mitigations.List(ctx, &pb.ListRequest{Limit: MaxMitigations})
	if err != nil {
		return err
	}
	f.Attacks, f.Urgent, f.Active = list, urgent, active.GetMitigations()
	return nil
}
