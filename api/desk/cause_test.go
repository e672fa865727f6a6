package desk

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCauseIsOneLine: whatever the verdict, an alarm gets one line of it, and no page gets its flags.
func TestCauseIsOneLine(t *testing.T) {
	const line = len("Not mitigated: .") + maxCause
	for _, why := range []string{
		"",
		"it is full; start it with --at-once",
		"tidegate cluster finalize",
		"start it again (--rtbh or --upstream)",
		strings.Repeat("router edge1 cannot carry it out, ", 20),
		"no rule [UDP packets. More]. Options: wait; limit it (tidegate mitigation start --rate 45.8Mbps)",
	} {
		for _, info := range append(reason.All(), reason.Info{Code: "gets_through"}) {
			for _, mitigation := range []string{"", "M1"} {
				a := &pb.Attack{Why: why, WhyCode: string(info.Code), Mitigation: mitigation}
				if got := cause(a); utf8.RuneCountInString(got) > line {
					t.Errorf("%s is too long: %q", info.Code, got)
				}
				if got := cause(a) + verdict(a); strings.Contains(got, "--") || strings.Contains(got, "tidegate ") {
					t.Errorf("%s names a command: %q", info.Code, got)
				}
			}
		}
	}
}
