package convert

import (
	"cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (v *Violations) parseDetection(in *pb.DetectionSettings) inventory.Detection {
	return inventory.Detection{
		Mode:       inventory.DetectionMode(in.GetMode()),
		MinRate:    v.parseOptionalBitRate("detection.min_rate", in.GetMinRate()),
		MinPackets: v.parseMinPackets("detection.min_packets", in.GetMinPackets()),
		Trusted:    v.ParsePrefixes("detection.trusted", in.GetTrusted()),
	}
}

// parseMinPackets parses an optional packet rate. As in a collector's config file, the unit may be
// omitted.
func (v *Violations) parseMinPackets(field, text string) flowspec.PacketsPerSecond {
	if text == "" {
		return 0
	}
	packets, err := spelling.Measured(text, spelling.Packets)
	v.AcceptOrRecordError(field, cmp.Or(err, userinput.CheckRate(text, spelling.Packets)))
	return flowspec.PacketsPerSecond(packets)
}

// detectionProto converts detection settings. It returns nil if they override no default.
func detectionProto(d *inventory.Detection) *pb.DetectionSettings {
	if d.IsZero() {
		return nil
	}
	out := &pb.DetectionSettings{Mode: string(d.Mode), Trusted: PrefixText(d.Trusted)}
	if d.MinRate != 0 {
		out.MinRate = rateText(d.MinRate)
	}
	if d.MinPackets != 0 {
		out.MinPackets = rateText(d.MinPackets)
	}
	return out
}
