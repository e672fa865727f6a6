package desk

import (
	"context"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// shownCustomers is how many customers the page of detection lists; it counts the others.
const shownCustomers = 50

// detectionPage says whether an attack would be detected.
func detectionPage() *page {
	return &page{path: "/detection", file: "detection.tmpl", tab: "detection", show: showDetection}
}

type detectionView struct{ *pb.GetDetectionResponse }

func showDetection(ctx context.Context, api *API, r *request) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	status, err := api.Detection.GetDetection(ctx, &pb.GetDetectionRequest{Limit: shownCustomers})
	return detectionView{status}, err
}

// Headline is the state of detection in a sentence.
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
		return blindHeadline(s)
	}
}

// Customers counts all customers.
func (v detectionView) Customers() int { return int(v.GetWatched() + v.GetLearning() + v.GetUnseen()) }

// Measured says for how many customers the line is measured.
func (v detectionView) Measured() string { return collectorhealth.MeasuredText(v.GetDetectionResponse) }

// WhyUnmeasured says why some are not.
func (detectionView) WhyUnmeasured(group *pb.UnmeasuredLines) string {
	return collectorhealth.UnmeasuredText(group)
}

// Badge is the state of a collector, an exporter or a customer.
func (detectionView) Badge(state string) badge {
	switch state {
	case "ok":
		return badge{"", "OK"}
	case "working", "watched":
		return badge{"", title(state)}
	case unknown, "learning", "unseen", "idle":
		return badge{"no", title(state)}
	default:
		return badge{"off", title(state)}
	}
}

// Used is a customer's usual traffic as a share of its capacity; empty: unknown.
func (detectionView) Used(c *pb.CustomerDetection) string {
	if c.GetUsualBitsPerSecond() <= 0 || c.GetCapacityBitsPerSecond() <= 0 {
		return ""
	}
	return percent(c.GetUsualBitsPerSecond() / c.GetCapacityBitsPerSecond())
}

// blindHeadline says that attacks would be missed; empty: they would not.
func blindHeadline(s *pb.DetectionSummary) string {
	switch {
	case s.GetState() != "lost":
		return ""
	case s.GetCollectorsWorking() == 0:
		return "Detection is down"
	default:
		return "Attacks may go unmitigated"
	}
}
