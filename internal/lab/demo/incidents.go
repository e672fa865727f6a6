package demo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// verifyIncidents checks that every node has exactly one incident for each attack, although the leader
// has changed, and that the nodes agree on their IDs.
func (d *demo) verifyIncidents(ctx context.Context) error {
	var mitigations []string
	for _, a := range d.attacks {
		mitigations = append(mitigations, a.mitigation)
	}
	var agreed []string
	var problem string
	for _, address := range d.lab.apiAddresses() {
		all, err := d.listAttackIncidents(ctx, address)
		if err != nil {
			return err
		}
		var ids []string
		for _, in := range all {
			ids = append(ids, in.GetId())
		}
		if found := findIncidentProblem(all, mitigations); found != "" {
			problem = found
		} else if agreed != nil && !slices.Equal(ids, agreed) {
			problem = fmt.Sprintf("The nodes list different incidents: %s, and %s.", joinWithCommas(agreed), joinWithCommas(ids))
		}
		agreed = ids
	}
	if problem != "" {
		return d.screen.check(false, "%s", problem)
	}
	return d.screen.check(len(agreed) > 0, "Each attack is in one incident, and all nodes list the same %s.", format.Plural(len(agreed), "incident"))
}

// listAttackIncidents returns the incidents of attacks that the node with the given API address lists,
// once it has copied those of the other nodes.
func (d *demo) listAttackIncidents(ctx context.Context, address string) (all []*pb.Incident, err error) {
	c, err := client.New(client.Config{Servers: []string{address}, TLSDir: d.lab.tlsDir(auth.Operator), RetryFor: waitTimeout})
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // No request is in flight.
	err = poll(ctx, listInterval, "the node at "+address+" to copy the incidents", func(ctx context.Context) (bool, error) {
		r, err := c.Incidents.ListIncidents(ctx, &pb.ListIncidentsRequest{})
		all = r.GetIncidents()
		return len(r.GetMissing()) == 0, err
	})
	return slices.DeleteFunc(all, func(in *pb.Incident) bool { return in.GetKind() != pb.IncidentKind_INCIDENT_KIND_ATTACK }), err
}

// findIncidentProblem returns a sentence if a victim or a mitigation has several incidents, or if one
// of the given mitigations has none. Otherwise it returns "". The demo is too short for a victim's
// second incident, except beside a false alarm.
func findIncidentProblem(all []*pb.Incident, mitigations []string) string {
	bySubject := map[string][]string{}
	for _, id := range mitigations {
		bySubject[id] = nil
	}
	for _, in := range all {
		for _, id := range in.GetMitigations() {
			bySubject[id] = append(bySubject[id], in.GetId())
		}
		if !in.GetMark().GetNotAnAttack() {
			victim := strings.TrimSpace(in.GetCustomer() + " " + in.GetLink())
			bySubject[victim] = append(bySubject[victim], in.GetId())
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		if ids := bySubject[subject]; len(ids) != 1 {
			return fmt.Sprintf("%s has %s instead of one: %s", subject, format.Plural(len(ids), "incident"), joinWithCommas(ids))
		}
	}
	return ""
}
