package policy

import (
	"fmt"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/reason"
)

// MitigationList names mitigations for a sentence: "M3, M7".
func MitigationList(ids []MitigationID) string { return reason.List(ids, mitigationText) }

func mitigationText(id MitigationID) string { return fmt.Sprintf("M%d", id) }

// RoundMeasured rounds what was measured, for a sentence.
func RoundMeasured(r flowspec.BytesPerSecond) flowspec.BytesPerSecond {
	bits, err := strconv.ParseFloat(strconv.FormatFloat(8*float64(r), 'g', 3, 64), 64)
	if err != nil {
		return r
	}
	return flowspec.BytesPerSecond(bits / 8)
}

// RouteWord is what a route of a kind is called.
func RouteWord(k wanted.Kind) string {
	if k == wanted.FlowSpec {
		return "rule"
	}
	return "blackhole route"
}
