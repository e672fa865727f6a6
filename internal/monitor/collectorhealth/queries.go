package collectorhealth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file judges the collectors that a node may query. Every router must export to every collector,
// because one that lacks a router understates each attack.

// ID returns the text that identifies a collector to the node's flow store.
func ID(detector, name string) string { return detector + "/" + name }

func findByID(all []*pb.Collector, id string) *pb.Collector {
	detector, name, _ := strings.Cut(id, "/")
	for _, c := range all {
		if collectorKeyOf(c) == (collectorKey{detector, name}) {
			return c
		}
	}
	return nil
}

// Trusts reports whether the collector with the given ID has reported, and its detector is neither
// quarantined nor has a trust of 0.
func (r *Registry) Trusts(s *policy.State, id string) bool {
	c := findByID(r.sortedCollectors(), id)
	return c != nil && len(untrustedDetectors(s, []*pb.Collector{c}, r.logNow())) == 0
}

// Assess compares the collector with the given ID to the others that are named. It reports whether the
// collector has a fault that another may not have, and returns the routers that export to one of the
// others but that it has never heard from. Nothing is held against a collector that has not reported.
func (r *Registry) Assess(id string, others []string) (impaired bool, lacks []string) {
	all := r.sortedCollectors()
	c := findByID(all, id)
	if c == nil {
		return false, nil
	}
	now := r.now()
	impaired = r.collectorState(c, now) != working || c.GetKafkaProblem() != "" || conditionHasLasted(c, c.GetLossySince(), sustainedLossAfter)
	for _, otherID := range others {
		if other := findByID(all, otherID); other != nil && other != c {
			// A dead collector counts too, because its routers still carry traffic.
			lacks = append(lacks, exportersUnknownAt(c, other)...)
			impaired = impaired || r.collectorState(other, now) == working && len(exportersMissingAt(c, other)) > 0
		}
	}
	slices.Sort(lacks)
	return impaired, slices.Compact(lacks)
}

// exportersUnknownAt returns the addresses of the exporters that deliver flows to the collector other
// but that c has never heard from.
func exportersUnknownAt(c, other *pb.Collector) []string {
	return slices.DeleteFunc(exportersMissingAt(c, other), func(address string) bool {
		return slices.ContainsFunc(c.GetExporters(), func(e *pb.Exporter) bool { return e.GetAddress() == address })
	})
}

// checkDivision records a problem if routers export to another working collector, but not to c. It
// pages unless some collector has all routers, because no detector then sees a whole attack.
func (j *evaluation) checkDivision(c *evaluatedCollector) {
	// A new collector needs time to hear from all routers, and checkCollector reports one without any.
	if c.GetState() != working || ageAtLastReport(c.Collector, nil) < silentAfter || len(c.GetExporters()) == 0 {
		return
	}
	other, unknown := j.findFurtherRouters(c)
	if other == nil {
		return
	}
	covered := slices.ContainsFunc(j.collectors, func(one *evaluatedCollector) bool {
		further, _ := j.findFurtherRouters(one)
		return one.GetState() == working && further == nil
	})
	text := fmt.Sprintf("collector %s lacks the flows that collector %s receives from %s", c.GetName(), other.GetName(), reason.List(unknown, strings.Clone))
	j.addProblem(ExportersDivided, covered, c, nil, text,
		"It can miss an overload, and understates attacks. Export from every router to every collector, from the same address.")
}

// findFurtherRouters returns a working collector with routers that c has never heard from, and these
// routers. It returns nil if there is none.
func (j *evaluation) findFurtherRouters(c *evaluatedCollector) (*evaluatedCollector, []string) {
	for _, other := range j.collectors {
		if other == c || other.GetState() != working {
			continue
		}
		if unknown := exportersUnknownAt(c.Collector, other.Collector); len(unknown) > 0 {
			return other, unknown
		}
	}
	return nil, nil
}
