package inventory

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// DetectionMode specifies whether the attacks that detectors report are only observed or also
// mitigated.
type DetectionMode string

// The values of DetectionMode.
const (
	DetectionObserve  DetectionMode = "observe"
	DetectionMitigate DetectionMode = "mitigate"
)

// Detection holds the settings of the built-in detector, for the whole network or for one customer.
// Mode applies to other detectors too. A zero field keeps the inherited value.
type Detection struct {
	Mode       DetectionMode             `level:"5"`
	MinRate    flowspec.BytesPerSecond   `level:"5"`
	MinPackets flowspec.PacketsPerSecond `level:"5"`
	Trusted    []netip.Prefix            `level:"5"` // sources that never raise an alarm
}

// IsZero reports whether the settings override nothing.
func (d *Detection) IsZero() bool {
	return d.Mode == "" && d.MinRate == 0 && d.MinPackets == 0 && len(d.Trusted) == 0
}

// DetectionOf returns the detection settings of a Customer or Detector document. It returns the
// zero value for any other document and for nil.
func DetectionOf(d Document) Detection {
	switch d := d.(type) {
	case *Customer:
		return d.Detection
	case *Detector:
		return d.Detection
	default:
		return Detection{}
	}
}

// minDetectionRate is the lowest accepted detection threshold: 1 kbps, in bytes per second. A
// smaller value indicates a missing k or M suffix.
const minDetectionRate = 125

// validateDetection checks the settings of the built-in detector. The comparisons are written so
// that NaN fails them.
func (c *documentValidator) validateDetection(d *Detection) {
	if d.Mode != "" && d.Mode != DetectionObserve && d.Mode != DetectionMitigate {
		c.addViolation("detection.mode", fmt.Sprintf("%q is not a valid mode", Clip(string(d.Mode))), "write observe or mitigate")
	}
	plausible := d.MinRate >= minDetectionRate && d.MinRate <= maxThreshold
	if d.MinRate != 0 && !plausible {
		c.addViolation("detection.min_rate", fmt.Sprintf("%s is not a plausible threshold", d.MinRate), "write a rate such as 200Mbps")
	}
	plausible = d.MinPackets >= 1 && d.MinPackets <= maxThreshold
	if d.MinPackets != 0 && !plausible {
		c.addViolation("detection.min_packets", fmt.Sprintf("%s is not a plausible threshold", d.MinPackets), "write a rate such as 50kpps")
	}
	// The minimum lengths of official prefixes apply, because a wider trusted prefix would silently
	// disable detection.
	c.validatePrefixes("detection.trusted", d.Trusted, minOfficialLengths())
}
