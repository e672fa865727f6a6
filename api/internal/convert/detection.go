package convert

import (
	"github.com/tidegate/tidegate/policy/inventory"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (v *Violations) detection(in *tidegatev1.DetectionSettings) inventory.Detection {
	return inventory.Detection{
		Mode:       inventory.DetectionMode(in.GetMode()),
		MinRate:    v.threshold("detection.min_rate", in.GetMinRate()),
		MinPackets: v.packets("detection.min_packets", in.GetMinPackets()),
		Trusted:    v.networks("detection.trusted", in.GetTrusted()),
	}
}

// detectionProto converts detection settings; nil if they override nothing.
func detectionProto(d *inventory.Detection) *tidegatev1.DetectionSettings {
	if d.IsZero() {
		return nil
	}
	out := &tidegatev1.DetectionSettings{Mode: string(d.Mode), Trusted: PrefixText(d.Trusted)}
	if d.MinRate != 0 {
		out.MinRate = d.MinRate.String()
	}
	if d.MinPackets != 0 {
		out.MinPackets = d.MinPackets.String()
	}
	return out
}
