package signature_test

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestSignaturesAvoidExcludedFeatures uses floods whose best rule needs a certain router feature.
// If the profile excludes that feature, Derive must find another rule.
func TestSignaturesAvoidExcludedFeatures(t *testing.T) {
	for feature, flood := range map[profile.Feature]stream{
		profile.ShortLengths:     {PPS: 60e3, Protocol: tcp, To: values{{587}}, Size: values{{40}}, Flags: values{{2}}},
		"destination-port:range": {PPS: 900e3, Protocol: udp, To: values{{20000, 21000}}, Size: values{{777}}},
	} {
		t.Run(string(feature), func(t *testing.T) {
			base := router(t, "linux-edge")
			restricted := signature.Router{Profile: base.Profile.Restrict("own", profile.Restrictions{Without: []profile.Feature{feature}})}
			for _, r := range []signature.Router{base, restricted} {
				in := input(2, flood)
				in.Routers = []signature.Router{r}
				result := signature.Derive(in)
				var matches []flowspec.Match
				for _, s := range result.Signatures {
					matches = append(matches, s.Match)
				}
				for _, p := range result.Proposals {
					matches = append(matches, p.Matches...)
				}
				// The cost is 0 rules if the restricted router cannot enforce the matches. That
				// must be so for the matches derived without the restriction, which proves that
				// they use the feature.
				rules, _ := restricted.Cost(matches)
				if len(matches) == 0 || (rules > 0) != (r == restricted) {
					t.Errorf("profile %s: matches %v cost %d rules on the restricted router; want matches, enforceable there: %t", r.Profile.Name, matches, rules, r == restricted)
				}
			}
		})
	}
}
