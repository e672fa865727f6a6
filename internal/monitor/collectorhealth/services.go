package collectorhealth

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxResponseBytes is the size at which Registry.BuildResponse stops adding the services of further
// collectors. gRPC clients accept up to 4 MiB.
const maxResponseBytes = 2 << 20

// BuildResponse builds the response to a collector's report. Collectors learn the customers' legitimate
// services from their flows, so one that lacks an exporter may miss some. The response therefore
// contains the latest services from the collectors that receive flows which this collector lacks.
// It also states whether another collector needs this collector's services. Collectors with the
// same exporters exchange no services.
//
// Exempting a service weakens a rule, so the response also lists the untrusted detectors and the
// forgotten collectors, whose services must no longer be used.
func (r *Registry) BuildResponse(state *policy.State, detector, name string) *pb.ReportCollectorResponse {
	out := &pb.ReportCollectorResponse{}
	all := r.sortedCollectors()
	i := slices.IndexFunc(all, func(c *pb.Collector) bool { return collectorKeyOf(c) == collectorKey{detector, name} })
	if i < 0 {
		return out
	}
	own := all[i]
	out.UntrustedDetectors = untrustedDetectors(state, all, r.logNow())
	out.ForgottenCollectors = r.forgottenCollectors(all)
	out.DefendedElsewhere = r.customersDefendedElsewhere(state, own, all)
	size := 0
	for _, n := range rand.Perm(len(all)) {
		// The random order gives every collector a turn when the services do not all fit.
		other := all[n]
		if other == own || r.collectorState(other, r.now()) != working || !mayShareCustomers(own, other) {
			continue
		}
		out.ServicesWanted = out.GetServicesWanted() || len(exportersMissingAt(other, own)) > 0
		untrusted := slices.Contains(out.GetUntrustedDetectors(), other.GetDetector())
		if untrusted || len(exportersMissingAt(own, other)) == 0 || size >= maxResponseBytes {
			continue
		}
		from := other.GetDetector() + "/" + other.GetName()
		for _, z := range other.GetServices() {
			zone := &pb.ZoneServices{Collector: from, Prefix: z.GetPrefix(), Services: z.GetServices()}
			size += proto.Size(zone)
			out.Services = append(out.Services, zone)
		}
	}
	return out
}

// untrustedDetectors returns the detectors of the given collectors that are quarantined or have a
// trust of 0.
func untrustedDetectors(state *policy.State, collectors []*pb.Collector, logNow time.Time) []string {
	var out []string
	for _, c := range collectors {
		_, quarantined := state.Quarantined(c.GetDetector(), logNow)
		document, hasDocument := state.Detector(c.GetDetector())
		if quarantined || (hasDocument && document.Trust == 0) {
			out = append(out, c.GetDetector())
		}
	}
	return slices.Compact(out)
}

// forgottenCollectors returns the sorted forgotten names, except those of collectors that have
// reported again.
func (r *Registry) forgottenCollectors(known []*pb.Collector) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.forgotten)), func(name string) bool {
		return slices.ContainsFunc(known, func(c *pb.Collector) bool { return c.GetName() == name })
	})
}

// mayShareCustomers reports whether the shards of a and b can have a customer in common.
func mayShareCustomers(a, b *pb.Collector) bool {
	return a.GetShards() != b.GetShards() || a.GetShard() == b.GetShard()
}

// exportersMissingAt returns the addresses of the exporters that deliver flows to the second
// collector but not to the first.
func exportersMissingAt(c, other *pb.Collector) []string {
	delivers := func(to *pb.Collector, e *pb.Exporter) bool {
		state := exporterState(to, e)
		return e.GetLastFlow() != nil && (state == OK || state == lossy)
	}
	has := map[string]bool{}
	for _, e := range c.GetExporters() {
		has[e.GetAddress()] = delivers(c, e)
	}
	var out []string
	for _, e := range other.GetExporters() {
		if delivers(other, e) && !has[e.GetAddress()] {
			out = append(out, e.GetAddress())
		}
	}
	return out
}

// adviseFullExport attaches advice to each exporter of c that does not also deliver flows to every
// other working collector. A collector that lacks an exporter sees only part of each customer's
// load.
func (j *evaluation) adviseFullExport(c *evaluatedCollector) {
	advised := map[string]bool{}
	for _, other := range j.collectors {
		if other == c || c.GetState() != working || other.GetState() != working {
			continue
		}
		for _, address := range exportersMissingAt(other.Collector, c.Collector) {
			if !advised[address] {
				advised[address] = true
				e := c.exporters[address]
				e.Advice = append(e.Advice, "Export to collector "+other.GetName()+" too: with only part of the flows, "+
					"it can miss an overload.")
			}
		}
	}
}
