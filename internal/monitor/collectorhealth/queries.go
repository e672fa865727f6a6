package collectorhealth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file decides which collectors a node may query. Every router must export to every collector.
// A collector that lacks a router would understate each attack, so it is not queried.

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
	return c != nil && len(untrustedDetectors(s, []*pb.Collector{c}, r.now())) == 0
}

// Assess reports whether the collector with the given ID has a fault that another may not have. It
// returns an error if the collector has never heard from a router that exports to another. Nothing is
// held against a collector that has not reported.
func (r *Registry) Assess(s *policy.State, id string) (impaired bool, err error) {
	all := r.sortedCollectors()
	c := findByID(all, id)
	if c == nil {
		return false, nil
	}
	now := r.now()
	impaired = r.collectorState(c, now) != working || c.GetKafkaProblem() != "" || conditionHasLasted(c, c.GetLossySince(), sustainedLossAfter)
	untrusted := untrustedDetectors(s, all, now)
	for _, other := range all {
		if other == c || other.GetDetector() != c.GetDetector() && slices.Contains(untrusted, other.GetDetector()) {
			continue
		}
		// A dead collector counts too, because its routers still carry traffic.
		if text := describeDivision(c, other); text != "" {
			return true, fmt.Errorf("%s; export from every router to every collector", text)
		}
		impaired = impaired || r.collectorState(other, now) == working && len(exportersMissingAt(c, other)) > 0
	}
	return impaired, nil
}

// describeDivision names the exporters that deliver flows to the collector other but that c has never
// heard from. It returns "" if there are none.
func describeDivision(c, other *pb.Collector) string {
	unknown := slices.DeleteFunc(exportersMissingAt(c, other), func(address string) bool {
		return slices.ContainsFunc(c.GetExporters(), func(e *pb.Exporter) bool { return e.GetAddress() == address })
	})
	if len(unknown) == 0 {
		return ""
	}
	return fmt.Sprintf("collector %s lacks the flows that collector %s receives from %s", c.GetName(), other.GetName(), reason.List(unknown, strings.Clone))
}

// checkDivision records a problem if routers export to another working collector, but not to c.
func (j *evaluation) checkDivision(c *evaluatedCollector) {
	// A new collector needs time to hear from all routers, and checkCollector reports one without any.
	if c.GetState() != working || ageAtLastReport(c.Collector, nil) < silentAfter || len(c.GetExporters()) == 0 {
		return
	}
	for _, other := range j.collectors {
		if other == c || other.GetState() != working {
			continue
		}
		if text := describeDivision(c.Collector, other.Collector); text != "" {
			j.addProblem(ExportersDivided, true, c, nil, text,
				"It can miss an overload, and the nodes do not query it. Export from every router to every collector, from the same address.")
			return
		}
	}
}
