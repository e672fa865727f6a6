package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the values of CircuitFlood.owner.
const (
	ownerCustomer   = "customer"
	ownerLink       = "link"
	ownerBackbone   = "backbone"
	ownerUnassigned = "unassigned"
	ownerUnknown    = "unknown"
)

// isFilledByFloods reports whether floods are the reason why a circuit is full. They are if they take up
// at least the reserve between a full circuit and its capacity, so that removing them makes room.
func isFilledByFloods(floods []*pb.CircuitFlood, capacity float64) bool {
	total := 0.0
	for _, f := range floods {
		total += f.GetBitsPerSecond()
	}
	return total >= (1-record.FullShare)*capacity
}

// linkReportsToFullCircuits records, in the field Transits of each report, the full circuits that its
// attack currently helps to fill. If the flow samples do not explain a full circuit, it replaces
// the floods of that reading with the attacks that detectors report.
func (store *Store) linkReportsToFullCircuits(s *policy.State, readings []CircuitReading, now time.Time) {
	fills := map[Key][]string{}
	for i := range readings {
		c := &readings[i]
		if !c.IsFull(s, now) && !c.isOverloaded(now) {
			continue
		}
		capacity := 8 * float64(c.Upstream.Capacity)
		reports := store.reportsOfOngoingAttacks(s, now)
		if isFilledByFloods(c.Floods, capacity) {
			targets := floodTargets(c.Floods)
			reports = slices.DeleteFunc(reports, func(a *SignalRecord) bool { return !impact.Overlap(a.Targets, targets) })
		} else if reports = largestReports(reports, capacity, c.FloodsUnknown == ""); len(reports) > 0 {
			c.Floods = floodsOfReports(reports)
		}
		for _, a := range reports {
			fills[a.Key] = append(fills[a.Key], c.Upstream.Name)
		}
	}
	if len(fills) == 0 && len(store.CircuitIncidents()) == 0 {
		return
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	for k, a := range store.attacks {
		if !slices.Equal(a.Transits, fills[k]) {
			next := *a
			next.Transits = fills[k]
			store.attacks[k] = &next
			store.edits.Add(1)
		}
	}
}

// reportsOfOngoingAttacks returns the reports of the attacks whose traffic may still arrive.
func (store *Store) reportsOfOngoingAttacks(s *policy.State, now time.Time) []*SignalRecord {
	effects := store.Effects()
	return slices.DeleteFunc(store.currentReports(s, now), func(a *SignalRecord) bool {
		return a.hasStopped(effects.OfAttack(a.Key)) || a.Verdict.Reason.Code == reason.SourceQuarantined
	})
}

// hasStopped reports whether the attack's traffic has stopped arriving, although its detector has
// not ended the attack. The flow samples in e take precedence over the detector's last report.
func (a *SignalRecord) hasStopped(e *Effect) bool {
	absentFromSamples := e.Paused || !e.QuietSince.IsZero()
	unmeasured := a.ReportedEnded || a.Measured.IsZero()
	return absentFromSamples || (unmeasured && !e.isAttackFlowing())
}

func floodTargets(floods []*pb.CircuitFlood) (out []netip.Prefix) {
	for _, f := range floods {
		out = append(out, ParsePrefixes(f.GetTargets())...)
	}
	return out
}

// largestReports returns the reports that explain a full circuit by their rates. All reports on one
// customer are summed, which is needed to recognise carpet bombing. If the flow samples were
// analysed without finding a flood, traffic that may be legitimate does not count.
func largestReports(reports []*SignalRecord, capacity float64, analysed bool) (out []*SignalRecord) {
	byCustomer := map[inventory.CustomerID][]*SignalRecord{}
	for _, a := range reports {
		mayBeLegitimate := a.Doubtful || a.Verdict.Reason.Code == reason.LegitimateSurge
		if !analysed || !mayBeLegitimate {
			byCustomer[a.Customer] = append(byCustomer[a.Customer], a)
		}
	}
	groups := slices.Collect(maps.Values(byCustomer))
	excess := make([]float64, len(groups))
	for i, group := range groups {
		bits, packets := TotalRate(group)
		excess[i] = signature.Rate{Bits: bits, Packets: packets}.WireBits()
	}
	for i, victim := range signature.TransitVictims(capacity, 0, excess) {
		if victim {
			out = append(out, groups[i]...)
		}
	}
	return out
}

// floodsOfReports returns one flood for each vector and kind of owner in the reports, the largest
// first.
func floodsOfReports(reports []*SignalRecord) (out []*pb.CircuitFlood) {
	type floodKey struct{ owner, vector string }
	groups := map[floodKey][]*SignalRecord{}
	for _, a := range reports {
		k := floodKey{a.ownerKind(), string(a.Vector)}
		groups[k] = append(groups[k], a)
	}
	for k, group := range groups {
		customers := map[string]bool{}
		targets := map[string]bool{}
		for _, a := range group {
			customers[string(a.Customer)] = true
			for _, target := range a.Targets {
				targets[target.String()] = true
			}
		}
		delete(customers, "")
		delete(customers, string(record.UnassignedID))
		bits, packets := TotalRate(group)
		out = append(out, &pb.CircuitFlood{
			Owner: k.owner, Vector: k.vector, BitsPerSecond: signature.Rate{Bits: bits, Packets: packets}.WireBits(), Reported: true,
			Customers: slices.Sorted(maps.Keys(customers)), Targets: slices.Sorted(maps.Keys(targets)),
		})
	}
	slices.SortFunc(out, func(a, b *pb.CircuitFlood) int {
		return cmp.Or(cmp.Compare(b.GetBitsPerSecond(), a.GetBitsPerSecond()), cmp.Compare(a.GetVector(), b.GetVector()), cmp.Compare(a.GetOwner(), b.GetOwner()))
	})
	return out
}

// ownerKind returns the kind of owner of the report's targets.
func (a *SignalRecord) ownerKind() string {
	switch {
	case a.Link.IsValid():
		return ownerLink
	case a.TargetsUnassignedSpace():
		return ownerUnassigned
	case a.TargetsInfrastructure():
		return ownerBackbone
	case a.Customer != "":
		return ownerCustomer
	default:
		return ownerUnknown
	}
}

// floodLists holds the vectors and the targets of a circuit's incident.
type floodLists struct{ vectors, targets []string }

// recordFloods stores the current floods in the incident of a circuit. While they fill the circuit,
// it adds their targets and vectors to the incident, and logs each new kind of flood. The argument
// hasOtherCircuits is true if reported attacks may arrive over another circuit.
func (r *incidentRecord) recordFloods(floods []*pb.CircuitFlood, filled, hasOtherCircuits bool, now time.Time) {
	in := r.overview
	c := in.GetCircuit()
	for _, f := range floods[:min(len(floods), maxCircuitFloods)] {
		c.Floods = append(c.Floods, &pb.CircuitFlood{
			Owner: f.GetOwner(), Match: f.GetMatch(), Vector: f.GetVector(), BitsPerSecond: f.GetBitsPerSecond(), Reported: f.GetReported(),
			Customers: f.GetCustomers()[:min(len(f.GetCustomers()), maxListLength)], CustomerCount: uint32(len(f.GetCustomers())),
			Targets: f.GetTargets()[:min(len(f.GetTargets()), maxListLength)], TargetCount: uint32(len(f.GetTargets())),
		})
	}
	if !filled || !isFilledByFloods(floods, c.GetCapacityBitsPerSecond()) {
		return
	}
	c.FloodedAt = timestamppb.New(now)
	reported := slices.ContainsFunc(floods, (*pb.CircuitFlood).GetReported)
	if !reported && r.beforeReports != nil {
		in.Vectors = r.beforeReports.vectors
		in.Targets = r.beforeReports.targets
		r.beforeReports = nil
	}
	if reported && hasOtherCircuits && r.beforeReports == nil {
		r.beforeReports = &floodLists{vectors: slices.Clone(in.GetVectors()), targets: slices.Clone(in.GetTargets())}
	}
	for _, f := range c.GetFloods() {
		in.Vectors = appendUnique(in.GetVectors(), f.GetVector())
		in.Targets = appendUnique(in.GetTargets(), f.GetTargets()...)
		text := floodVectorText(f) + targetSeparator + ownerText(f.GetOwner())
		if !slices.ContainsFunc(r.timeline, func(e *pb.IncidentEvent) bool { return e.GetText() == text }) {
			r.logEvent(&pb.IncidentEvent{At: c.GetFloodedAt(), What: "attack", Text: text, Detail: DescribeFlood(f)})
		}
	}
}
