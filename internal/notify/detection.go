package notify

import (
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
)

// detectionIncident is the "incident" label of the alerts about collectors and exporters. They are
// grouped because one fault often raises several.
const detectionIncident = "detection"

// detectionAlerts returns the alerts about problems with detection. They page if detection is lost,
// and only warn if it still works.
func (n *Notifier) detectionAlerts(s *policy.State) []Alert {
	if n.deps.Collectors == nil {
		return nil
	}
	var out []Alert
	for _, p := range n.deps.Collectors.Problems(s) {
		name := "TidegateDetectionDegraded"
		summary := "Detection is degraded: "
		if p.GetSeverity() == collectorhealth.Page {
			name = "TidegateDetectionLost"
			summary = "Attacks may go unmitigated: "
		}
		if p.GetKind() == collectorhealth.Quarantine {
			name = "TidegateDetectorQuarantined"
		}
		a := newAlert(name, p.GetSeverity(), detectionIncident, summary+p.GetText()+".", p.GetAdvice())
		labels := map[string]string{"kind": p.GetKind(), "detector": p.GetDetector(), "collector": p.GetCollector(), "exporter": p.GetExporter()}
		for label, value := range labels {
			if value != "" {
				a = a.withLabel(label, value)
			}
		}
		out = append(out, a)
	}
	return out
}
