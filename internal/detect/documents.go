package detect

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// observeMode is the mode with which a document selects observe mode, in which attacks are reported
// but no rules are announced.
const observeMode = "observe"

// DocumentSettings holds the detection settings from one of the cluster's documents. A field is
// zero if the document does not set it.
type Documented struct {
	Mode                string
	MinRate, MinPackets float64 // bits and packets per second
	Trusted             []netip.Prefix
}

func documentedOf(in *pb.DetectionSettings) Documented {
	return Documented{
		Mode:       in.GetMode(),
		MinRate:    statedRate(in.GetMinRate(), spelling.Bits),
		MinPackets: statedRate(in.GetMinPackets(), spelling.Packets),
		Trusted:    parsePrefixes(in.GetTrusted()),
	}
}

// parseDocumentRate parses a threshold that the cluster has already validated. It returns 0 if text
// is empty or invalid.
func statedRate(text string, unit spelling.Unit) float64 {
	rate, err := spelling.Measured(text, unit)
	if err != nil {
		return 0
	}
	return rate
}
