// Package replication copies incident data between nodes, outside the raft log. [Encode], [Send]
// and [Decode] carry the leader's incident.Update to its followers, and [Replicate] pulls the
// history of every other node. Package api calls these functions, provides the connections, and
// authorises the callers.
package replication

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxItemsPerMessage limits the number of reports, sums or other list items in one message.
	maxItemsPerMessage = 2000
	// pauseAfterFullMessage is the pause after each message that is full of reports. Without it,
	// all nodes would encode or decode 20,000 reports at the same moment and delay decisions. The
	// pauses of one update add up to less than the second between two updates.
	pauseAfterFullMessage = 50 * time.Millisecond
)

// Encode converts an update into a sequence of messages, splitting its long lists into chunks of
// maxItemsPerMessage.
func Encode(u incident.Update) []*pb.ShareTrafficRequest {
	var out []*pb.ShareTrafficRequest
	next := func() *pb.ShareTrafficRequest {
		out = append(out, &pb.ShareTrafficRequest{At: incident.TimeProto(u.At), Whole: u.Full})
		return out[len(out)-1]
	}
	first := next()
	first.NamesIncidents = u.Incidents != nil
	first.Incidents = map[string]string{}
	first.IncidentGroups = map[string]string{}
	first.IncidentPages = map[string]pb.IncidentNeed{}
	for key, name := range u.Incidents {
		first.Incidents[key] = name.ID
		first.IncidentGroups[key] = name.Group
		first.IncidentPages[key] = name.PagedFor
	}
	first.Harmed = u.Harms
	first.Circuits = u.Circuits
	first.Unchecked = u.HarmCheckFailure
	for _, k := range u.Ended {
		first.Ended = append(first.Ended, &pb.Attack{Source: k.Source, AttackId: k.ID})
	}
	if u.Effects.Others != nil {
		first.EffectUnknown = u.Effects.Others.NoAttack
	}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(u.Effects.Mitigations)), maxItemsPerMessage) {
		r := next()
		for _, id := range some {
			r.Effects = append(r.Effects, &pb.MitigationEffect{Mitigation: fmt.Sprintf("M%d", id), Effect: u.Effects.Mitigations[id].Proto()})
		}
	}
	for some := range slices.Chunk(u.Attacks, maxItemsPerMessage) {
		r := next()
		for _, report := range some {
			one := report.ReplicationProto()
			if e := u.Effects.Attacks[report.Key]; e != nil {
				one.Attack.Effect = e.Proto()
			}
			r.Attacks = append(r.Attacks, one)
		}
	}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(u.Unreached)), maxItemsPerMessage) {
		r := next()
		for _, id := range some {
			one := u.Unreached[id]
			r.Unreached = append(r.Unreached, &pb.UnreachedMitigation{Mitigation: uint64(id), Since: incident.TimeProto(one.Since), Why: one.Why})
		}
	}
	var lacking []*pb.UnreachedMitigation
	for id, routers := range u.MissingRules {
		for name, since := range routers {
			lacking = append(lacking, &pb.UnreachedMitigation{Mitigation: uint64(id), Router: name, Since: incident.TimeProto(since)})
		}
	}
	for some := range slices.Chunk(lacking, maxItemsPerMessage) {
		next().Lacking = some
	}
	if len(u.Records) > 0 {
		next().Records = u.Records
	}
	for some := range slices.Chunk(u.Sums, maxItemsPerMessage) {
		r := next()
		for _, sum := range some {
			r.Sums = append(r.Sums, &pb.TrafficSum{
				Mitigation: uint64(sum.Mitigation), Customer: string(sum.Customer), Point: sum.Proto(), Estimated: sum.Estimated,
			})
		}
	}
	return out
}

// Send sends the requests in order, and stops at the first failure or if ctx is done during a
// pause. It returns no error, because the caller receives the cause when it closes the stream.
func Send(ctx context.Context, send func(*pb.ShareTrafficRequest) error, requests []*pb.ShareTrafficRequest) {
	for _, r := range requests {
		if send(r) != nil || len(r.GetAttacks()) == maxItemsPerMessage && sleep.For(ctx, pauseAfterFullMessage) != nil {
			return
		}
	}
}

// Decode adds the content of one message to u.
func Decode(u *incident.Update, r *pb.ShareTrafficRequest) error {
	if len(u.Attacks)+len(r.GetAttacks()) > incident.MaxAttacks {
		return fmt.Errorf("cannot accept more than %d attacks", incident.MaxAttacks)
	}
	u.At = r.GetAt().AsTime()
	u.Full = r.GetWhole()
	u.Harms = append(u.Harms, r.GetHarmed()...)
	u.Circuits = append(u.Circuits, r.GetCircuits()...)
	u.Records = append(u.Records, r.GetRecords()...)
	u.HarmCheckFailure = cmp.Or(u.HarmCheckFailure, r.GetUnchecked())
	if r.GetNamesIncidents() {
		u.Incidents = map[string]incident.Identity{}
		for key, id := range r.GetIncidents() {
			u.Incidents[key] = incident.Identity{ID: id, Group: r.GetIncidentGroups()[key], PagedFor: r.GetIncidentPages()[key]}
		}
	}
	for _, k := range r.GetEnded() {
		u.Ended = append(u.Ended, incident.Key{Source: k.GetSource(), ID: k.GetAttackId()})
	}
	for _, in := range r.GetAttacks() {
		report, err := incident.SignalRecordFrom(in)
		if err != nil {
			return err
		}
		u.Attacks = append(u.Attacks, report)
	}
	for _, in := range r.GetUnreached() {
		if u.Unreached == nil {
			u.Unreached = map[record.MitigationID]incident.Unreached{}
		}
		u.Unreached[record.MitigationID(in.GetMitigation())] = incident.Unreached{Since: incident.TimeFrom(in.GetSince()), Why: in.GetWhy()}
	}
	for _, in := range r.GetLacking() {
		if u.MissingRules == nil {
			u.MissingRules = incident.Lacking{}
		}
		u.MissingRules.Add(record.MitigationID(in.GetMitigation()), in.GetRouter(), incident.TimeFrom(in.GetSince()))
	}
	for _, sum := range r.GetSums() {
		u.Sums = append(u.Sums, incident.Sum{
			Mitigation: record.MitigationID(sum.GetMitigation()), Customer: inventory.CustomerID(sum.GetCustomer()),
			Point: incident.PointFrom(sum.GetPoint()), Estimated: sum.GetEstimated(),
		})
	}
	return decodeEffects(&u.Effects, r)
}

func decodeEffects(to *incident.Effects, r *pb.ShareTrafficRequest) error {
	if r.GetEffectUnknown() != "" {
		*to = incident.Effects{
			Attacks: map[incident.Key]*incident.Effect{}, Mitigations: map[record.MitigationID]*incident.Effect{},
			Others: incident.DefaultEffect(r.GetEffectUnknown()),
		}
	}
	if to.Others == nil {
		return nil
	}
	for _, in := range r.GetAttacks() {
		if a := in.GetAttack(); a.GetEffect() != nil {
			to.Attacks[incident.Key{Source: a.GetSource(), ID: a.GetAttackId()}] = incident.EffectFrom(a.GetEffect())
		}
	}
	for _, in := range r.GetEffects() {
		_, id, err := spelling.ID(in.GetMitigation(), "M")
		if err != nil {
			return fmt.Errorf("cannot read an estimate: %w", err)
		}
		if in.GetEffect() != nil {
			to.Mitigations[record.MitigationID(id)] = incident.EffectFrom(in.GetEffect())
		}
	}
	return nil
}
