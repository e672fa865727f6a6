package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Counters prints how each router's counters are obtained, and which routers report none.
func (p *Printer) Counters(r *pb.ListPeersResponse) error {
	if done, err := p.printIfStructured(&pb.ListPeersResponse{CounterSources: r.GetCounterSources(), Silent: r.GetSilent(), Read: r.GetRead()}); done {
		return err
	}
	t := &table{
		head:      []string{"ROUTER", "READER", "NODE", "STATE", "LAST ANSWER", "LISTED", "ABSENT", "UNKNOWN"},
		emptyText: "No router reports counters. To poll Junos or IOS XR, add counters to the config file.",
	}
	var covered, without []string
	for _, s := range r.GetCounterSources() {
		covered = append(covered, s.GetRouter(), s.GetVia())
		state := cell{s.GetState(), yellow}
		known := s.GetState() == "ok" || s.GetState() == "incomplete"
		switch s.GetState() {
		case "ok":
			state.style = green
		case "failing":
			state.style = red
		}
		count := func(n uint32) cell {
			if !known {
				return cell{text: "-"}
			}
			return cell{text: fmt.Sprint(n)}
		}
		t.add(cell{text: s.GetRouter()}, cell{text: s.GetReader()}, cell{text: s.GetNode()}, state, cell{text: p.formatAge(s.GetLastAnswer())},
			count(s.GetRulesListed()), count(s.GetRulesAbsent()), count(s.GetRulesUnknown()))
	}
	p.printTable(t)
	for _, s := range r.GetCounterSources() {
		if s.GetProblem() != "" {
			p.printWrapped(yellow, "%s: %s.", s.GetRouter(), s.GetProblem())
		}
	}
	for _, peer := range r.GetPeers() {
		if name := peer.GetRouter(); peer.GetCarries() == "flowspec" && !slices.Contains(covered, name) {
			covered, without = append(covered, name), append(without, name)
		}
	}
	if len(without) > 0 && len(r.GetCounterSources()) > 0 {
		p.Sentence("No counters from %s.", strings.Join(without, ", "))
	}
	p.warnUnresponsiveNodes(r.GetSilent())
	p.warnIfStale(r.GetRead())
	return nil
}

// WarnFailingCounters prints one warning about the routers whose counters cannot be polled. It
// prints nothing in the JSON and YAML formats.
func (p *Printer) WarnFailingCounters(sources []*pb.CounterSource) {
	var names []string
	for _, s := range sources {
		if s.GetState() == "failing" {
			names = append(names, s.GetRouter())
		}
	}
	if p.Format == Table && len(names) > 0 {
		p.printWrapped(yellow, "Cannot poll the counters of %s (%s); see tidegate router counters.",
			format.Plural(len(names), "router"), firstAndCount(names))
	}
}
