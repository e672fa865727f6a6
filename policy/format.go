package policy

import (
	"fmt"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/reason"
)

// MitigationList formats mitigation IDs for use in a message, such as "M3, M7".
func MitigationList(ids []MitigationID) string { return reason.List(ids, mitigationText) }

func mitigationText(id MitigationID) string { return fmt.Sprintf("M%d", id) }

// RoundMeasured rounds a measured rate for display, to three significant digits in bits per second.
func RoundMeasured(r flowspec.BytesPerSecond) flowspec.BytesPerSecond {
	bits, err := strconv.ParseFloat(strconv.FormatFloat(8*float64(r), 'g', 3, 64), 64)
	if err != nil {
		return r
	}
	return flowspec.BytesPerSecond(bits / 8)
}

// RouteWord returns the noun that messages use for a route of kind k.
func RouteWord(k wanted.Kind) string {
	if k == wanted.FlowSpec {
		return "rule"
	}
	return "blackhole route"
}
