package detect

import (
	"net/netip"

	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// observeMode is the mode with which a document selects observe mode, in which attacks are reported
// but no rules are announced.
const observeMode = "observe"

// DocumentSettings holds the detection settings from one of the cluster's documents. A field is
// zero if the document does not set it.
type DocumentSettings struct {
	Mode                string
	MinRate, MinPackets float64 // bits and packets per second
	Trusted             []netip.Prefix
}

func documentSettingsFromProto(in *pb.DetectionSettings) DocumentSettings {
	return DocumentSettings{
		Mode:       in.GetMode(),
		MinRate:    parseDocumentRate(in.GetMinRate(), spelling.Bits),
		MinPackets: parseDocumentRate(in.GetMinPackets(), spelling.Packets),
		Trusted:    parsePrefixes(in.GetTrusted()),
	}
}

// parseDocumentRate parses a threshold that the cluster has already validated. It returns 0 if text
// is empty or invalid.
func parseDocumentRate(text string, unit spelling.Unit) float64 {
	rate, err := spelling.Measured(text, unit)
	if err != nil {
		return 0
	}
	return rate
}
