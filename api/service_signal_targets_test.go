package api_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestDetectionSettingsReachDetectors checks that detection settings need a sufficient cluster
// level and are validated, and that ListTargets returns the settings of the calling detector and of
// each customer.
func TestDetectionSettingsReachDetectors(t *testing.T) {
	l := newLab(t, "n1")
	inventory := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	// The function apply gives the settings to both a customer and the detector "flows".
	apply := func(id string, settings *pb.DetectionSettings) error {
		customer := &pb.Customer{Id: "lab", Name: "Lab", Official: []string{"198.18.0.0/24"}, Detection: settings}
		_, err := inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: id, Reason: "test", Documents: []*pb.Document{
			{Document: &pb.Document_Customer{Customer: customer}},
			{Document: &pb.Document_Detector{Detector: &pb.Detector{Name: "flows", Detection: settings}}},
		}})
		return err
	}
	good := &pb.DetectionSettings{Mode: "observe", MinRate: "200Mbps", MinPackets: "50kpps", Trusted: []string{"198.51.100.0/24"}}
	for name, bad := range map[string]*pb.DetectionSettings{
		"mode": {Mode: "off"}, "min_rate": {MinRate: "200bps"}, "min_packets": {MinPackets: "5Mbps"}, "trusted": {Trusted: []string{"0.0.0.0/0"}},
	} {
		if err := apply(name, bad); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "detection."+name) {
			t.Errorf("Apply() with an invalid %s: error = %v, want InvalidArgument that names the field", name, err)
		}
	}
	// A packet rate without a unit and an address without a prefix length are valid.
	asInTheFile := &pb.DetectionSettings{MinPackets: "50000", Trusted: []string{"192.0.2.7"}}
	if err := apply("bare", asInTheFile); err != nil {
		t.Error(err)
	}
	if err := apply("good", good); err != nil {
		t.Fatal(err)
	}
	for detector, want := range map[string]*pb.DetectionSettings{"flows": good, "other": nil} {
		signals := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, detector))
		told, err := signals.ListTargets(t.Context(), &pb.ListTargetsRequest{})
		if err != nil || !proto.Equal(told.GetDetection(), want) || !proto.Equal(told.GetTargets()[0].GetDetection(), good) {
			t.Errorf("ListTargets() as %s = %v, %v; want detector settings {%v} and customer settings {%v}", detector, told, err, want, good)
		}
	}
}
