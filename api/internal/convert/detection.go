package convert

import (
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (v *Violations) parseDetection(in *pb.DetectionSettings) inventory.Detection {
	return inventory.Detection{
		Mode:       inventory.DetectionMode(in.GetMode()),
		MinRate:    v.parseOptionalBitRate("detection.min_rate", in.GetMinRate()),
		MinPackets: v.parseOptionalPacketRate("detection.min_packets", in.GetMinPackets()),
		Trusted:    v.ParsePrefixes("detection.trusted", in.GetTrusted()),
	}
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
