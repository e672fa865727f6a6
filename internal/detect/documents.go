package detect

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// observeMode is the mode of a document that announces nothing.
const observeMode = "observe"

// Documented is the settings that a document states. A zero field states nothing.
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

// statedRate reads a threshold that the cluster has validated; 0 if there is none.
func statedRate(text string, unit spelling.Unit) float64 {
	rate, err := spelling.Measured(text, unit)
	if err != nil {
		return 0
	}
	return rate
}
