package drill

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// watchCircuitIncidents records each incident that the cluster opens for the transit circuit, until
// ctx is done. It polls the controllers in turn, because some may be down.
func (p *scenarioRun) watchCircuitIncidents(ctx context.Context) {
	if p.transit == nil {
		return
	}
	recorded := map[string]bool{}
	query := &pb.ListIncidentsRequest{Since: timestamppb.New(p.began), WithCircuits: true}
	for at := 0; sleep.For(ctx, time.Second) == nil; at++ {
		ask, cancel := context.WithTimeout(ctx, time.Second)
		// After an error the list is empty, and the next controller is asked.
		r, _ := p.testbed.nodes[at%len(p.testbed.nodes)].Incidents.ListIncidents(ask, query)
		cancel()
		for _, in := range r.GetIncidents() {
			if incident.IsCircuitIncident(in) && in.GetUpstream() == p.transit.Upstream.GetName() && !recorded[in.GetId()] {
				recorded[in.GetId()] = true
				p.recordEventNow(Event{Kind: Congested, Who: "the cluster", Text: fmt.Sprintf("has the incident %s for the circuit %s", in.GetId(), in.GetUpstream())})
			}
		}
	}
}

// runRequestStep prints the request for the provider as nftables configuration, and loads it
// unchanged at the provider. The scenario's cleanups remove the filters.
func (p *scenarioRun) runRequestStep(ctx context.Context, s *RequestStep) error {
	request, err := p.testbed.runCLI(ctx, "upstream", "request", s.Upstream, "--format", "nftables")
	if err != nil {
		return err
	}
	// The request begins by creating and deleting its table, so that it replaces an earlier request.
	removal := regexp.MustCompile(`(?m)^table .*\ndelete table .*\n`).FindString(request)
	if removal == "" {
		return fmt.Errorf("the request for %s has no filter: %q", s.Upstream, request)
	}
	load := func(ctx context.Context, text string) error {
		_, err := runOnNode(ctx, p.transit.provider, text, "nft", "-f", "-")
		return err
	}
	p.mu.Lock()
	p.cleanups = append(p.cleanups, func(ctx context.Context) error { return load(ctx, removal) })
	p.mu.Unlock()
	p.recordEvent(Event{At: p.elapsed(), Kind: Acted, Who: "an operator", Played: true, Text: "sends the provider the output of: tidegate upstream request " + s.Upstream})
	if err := load(ctx, request); err != nil {
		return err
	}
	p.recordEvent(Event{At: p.elapsed(), Kind: Installed, Who: providerActor, Text: "loads the requested filters unchanged, before the link", Rules: []string{request}})
	return nil
}
