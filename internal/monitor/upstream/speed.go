package upstream

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// maxLoadOfSpeed is the multiple of an interface's reported speed above which a load disproves that
// speed. It allows for twice the error of a measured rate.
const maxLoadOfSpeed = 1.1

// speedHistory remembers the speed that each interface reports, and whether that is credible. Some
// routers report the speed of one member for a whole bundle, or a default for a virtual interface.
type speedHistory map[snmp.Port]reportedSpeed

type reportedSpeed struct {
	speed     flowspec.BytesPerSecond
	since     time.Time // when this speed was first reported
	disproved bool
}

// credibleSpeed records a reading of the port, and returns what the port can carry now. That is 0 if
// it is down. The second result is false if the speed is unknown or disproved.
func (h speedHistory) credibleSpeed(port snmp.Port, l snmp.Load, now time.Time) (flowspec.BytesPerSecond, bool) {
	if l.Down {
		return 0, true
	}
	known := h[port]
	if known.speed != l.Speed {
		known = reportedSpeed{speed: l.Speed, since: now}
	}
	exceeded := l.Rate > maxLoadOfSpeed*l.Speed
	// An average that began before a member failed says nothing about the speed since.
	known.disproved = known.disproved || (exceeded && !l.At.Add(-l.Over).Before(known.since))
	h[port] = known
	return l.Speed, l.Speed > 0 && !exceeded && !known.disproved
}
