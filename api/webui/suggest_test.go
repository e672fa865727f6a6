package webui

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestSuggestionLeadsToPrefilledStartForm checks that a mitigation's page links to the suggestion,
// which links to a start form with the suggested rule. Customers cannot request suggestions.
func TestSuggestionLeadsToPrefilledStartForm(t *testing.T) {
	// The store shows a reflection flood from UDP port 19, which the TCP rule of M1 does not match.
	began := time.Now().Truncate(time.Second).Add(-20 * time.Second)
	s := newSiteWithFlows(t, &sim.Store{Since: began.Add(-5 * time.Minute), Streams: sim.OfficeTrafficWith(began, sim.ReflectionFlood())})
	if _, err := s.api.Mitigations.Start(t.Context(), &pb.StartRequest{
		RequestId: "m", Reason: "test", Targets: []string{"203.0.113.9"}, Match: "proto tcp", Action: &pb.Action{Rate: "1Gbps"},
	}); err != nil {
		t.Fatal(err)
	}
	_, body, _ := s.do("operator/olga", http.MethodGet, "/attacks/M1", nil)
	// Follow the link to /suggest, and from there the link to /start.
	for _, next := range []string{"suggest", "start"} {
		link := regexp.MustCompile(`href="(/` + next + `\?[^"]*)"`).FindStringSubmatch(body)
		if link == nil {
			t.Fatalf("no link to /%s:\n%s", next, body)
		}
		_, body, _ = s.do("operator/olga", http.MethodGet, html.UnescapeString(link[1]), nil)
	}
	if !regexp.MustCompile(`dst 203.0.113.9/32 proto udp .*sport 19.* discard`).MatchString(body) {
		t.Errorf("start form lacks the rule that discards UDP from port 19:\n%s", body)
	}
	if code, _, _ := s.do("customer/uni-a/carl", http.MethodGet, "/suggest?target=203.0.113.9", nil); code != http.StatusForbidden {
		t.Errorf("GET /suggest as a customer = %d, want 403", code)
	}
}

// TestSuggestPageExplainsErrors checks that the page for suggested rules explains a missing flow
// store and a missing, invalid or foreign target, and that it escapes the input.
func TestSuggestPageExplainsErrors(t *testing.T) {
	s := newSite(t)
	for target, want := range map[string]string{
		"203.0.113.9": "no flow store", "203.0.113.5": "no flow store", "100.99.0.1": "official prefixes", "": "no target", scriptMarkup: "&lt;script",
	} {
		code, body, _ := s.do("viewer/vera", http.MethodGet, "/suggest?target="+url.QueryEscape(target), nil)
		if code != http.StatusOK || !strings.Contains(body, want) || strings.Contains(body, scriptMarkup) {
			t.Errorf("GET /suggest for target %q = %d, want 200 with %q and escaped input; body:\n%s", target, code, want, body)
		}
	}
}
