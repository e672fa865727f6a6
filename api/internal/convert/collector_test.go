package convert_test

import (
	"math"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/internal/convert"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCheckCollector checks that a valid collector report is accepted. A report is rejected if it
// is empty, or has a missing or unprintable name, a load of NaN, an invalid exporter address or too
// many exporters.
func TestCheckCollector(t *testing.T) {
	exporter := &pb.Exporter{Address: "192.0.2.11"}
	for name, c := range map[string]*pb.Collector{
		"good":               {Name: "a", Exporters: []*pb.Exporter{exporter}},
		"no name":            {},
		"control characters": {Name: "a\x1b[2J"},
		"not a number":       {Name: "a", Load: math.NaN()},
		"no address":         {Name: "a", Exporters: []*pb.Exporter{{Address: "x"}}},
		"too many exporters": {Name: "a", Exporters: []*pb.Exporter{exporter, exporter}},
	} {
		c.Started = timestamppb.Now()
		// The last argument allows at most one exporter.
		err := convert.CheckCollector(&pb.ReportCollectorRequest{Collector: c, SentAt: timestamppb.Now()}, 1)
		if (err == nil) != (name == "good") {
			t.Errorf("%s: CheckCollector() = %v, want error = %v", name, err, name != "good")
		}
	}
	if convert.CheckCollector(&pb.ReportCollectorRequest{}, 1) == nil {
		t.Error("CheckCollector(empty report) = nil, want an error")
	}
}
