package webui

import (
	"context"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxDetectionCustomers is the maximum number of customers that the detection page lists. For the
// remaining customers, the page shows only their number.
const maxDetectionCustomers = 50

// detectionPage returns the page that shows whether attacks would currently be detected.
func detectionPage() *page {
	return &page{path: "/detection", file: "detection.tmpl", tab: "detection", show: showDetection}
}

type detectionView struct{ *pb.GetDetectionResponse }

func showDetection(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	status, err := api.Detection.GetDetection(ctx, &pb.GetDetectionRequest{Limit: maxDetectionCustomers})
	return detectionView{status}, err
}

// Headline returns a sentence that summarises the state of detection.
func (v detectionView) Headline() string {
	switch s := v.GetSummary(); {
	case s.GetState() == "none":
		return "No collector has reported"
	case s.GetState() == "ok" && s.GetObserve():
		return "Detection works, in observe mode"
	case s.GetState() == "ok":
		return "Detection works"
	case s.GetState() == unknown:
		return "Waiting for the collectors"
	case s.GetState() == "degraded":
		return "Detection is degraded"
	default:
		return detectionLostHeadline(s)
	}
}

// Customers returns the total number of customers in all three detection states: "watched",
// "learning" and "unseen".
func (v detectionView) Customers() int { return int(v.GetWatched() + v.GetLearning() + v.GetUnseen()) }

// Measured returns a text that states how many customers' access lines are measured.
func (v detectionView) Measured() string {
	return collectorhealth.MeasuredLinesText(v.GetDetectionResponse)
}

// WhyUnmeasured returns a text that explains why a group of lines is not measured.
func (detectionView) WhyUnmeasured(group *pb.UnmeasuredLines) string {
	return collectorhealth.UnmeasuredLinesText(group)
}

// Badge returns the badge for the state of a collector, an exporter or a customer.
func (detectionView) Badge(state string) badge {
	switch state {
	case "ok":
		return badge{"", "OK"}
	case "working", "watched":
		return badge{"", capitalize(state)}
	case unknown, "learning", "unseen", "idle":
		return badge{"no", capitalize(state)}
	default:
		return badge{"off", capitalize(state)}
	}
}

// Used returns a customer's baseline traffic as a percentage of its capacity, or "" if either is
// unknown.
func (detectionView) Used(c *pb.CustomerDetection) string {
	if c.GetUsualBitsPerSecond() <= 0 || c.GetCapacityBitsPerSecond() <= 0 {
		return ""
	}
	return formatPercent(c.GetUsualBitsPerSecond() / c.GetCapacityBitsPerSecond())
}

// detectionLostHeadline returns a headline that warns that attacks would be missed. It returns ""
// unless the state of detection is "lost".
func detectionLostHeadline(s *pb.DetectionSummary) string {
	switch {
	case s.GetState() != "lost":
		return ""
	case s.GetCollectorsWorking() == 0:
		return "Detection is down"
	default:
		return "Attacks may go unmitigated"
	}
}
