package webui

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestOneButtonSendsTheShownRequest checks that the form sends the text on its page, once however often
// it is submitted, and that the next page follows the delivery and offers the removal.
func TestOneButtonSendsTheShownRequest(t *testing.T) {
	const operator, path = "operator/olga", "/upstreams/transit-a/request"
	s := newSite(t)
	s.congestCircuit()
	s.checkPage(operator, path, "Download", "!Send to transit-a")
	s.checkPage(operator, path+"?format=ios", "There is no request in this format", "!Download")
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, RequestTo: []string{"noc@provider.example"}}
	if err := s.cluster.Put(&policy.PutDocument{Document: u}); err != nil {
		t.Fatal(err)
	}
	s.checkPage("viewer/vera", path, "Download", "!Send to transit-a")
	s.checkPage(operator, path, "This text goes to noc@provider.example", "Send to transit-a")
	_, body, _ := s.do(operator, http.MethodGet, path, nil)
	fields := url.Values{}
	for _, input := range regexp.MustCompile(`<input type="hidden" name="(shown|state)" value="([^"]*)"`).FindAllStringSubmatch(body, -1) {
		fields.Set(input[1], input[2])
	}
	shown := html.UnescapeString(regexp.MustCompile(`(?s)<pre id="request"[^>]*>(.*?)</pre>`).FindStringSubmatch(body)[1])
	if code, _, _ := s.do(operator, http.MethodPost, path, url.Values{"state": {"empty"}}); code != http.StatusConflict {
		t.Errorf("POST without the text = %d, want 409", code)
	}
	// This site has no sender, so each call would wait for the delivery. The first one therefore finds
	// it recorded as failed.
	go func() {
		for t.Context().Err() == nil {
			updated := s.cluster.Node("n1").Updated()
			if r, ok := s.cluster.State().ProviderRequest("transit-a", 1); ok {
				failed := *r
				failed.Deliveries = []record.ProviderDelivery{{To: "noc@provider.example", Problem: "connection refused"}}
				_ = s.cluster.Put(&policy.PutProviderRequest{Request: failed}) // The page below shows a failure.
				return
			}
			select {
			case <-updated:
			case <-t.Context().Done():
			}
		}
	}()
	for range 2 {
		if _, _, to := s.do(operator, http.MethodPost, path, fields); to != path+"s" {
			t.Fatalf("POST redirects to %q, want the sent requests", to)
		}
	}
	if all := s.cluster.State().ProviderRequests("transit-a"); len(all) != 1 || all[0].Text != shown {
		t.Errorf("requests = %+v, want one with the text %q", all, shown)
	}
	s.checkPage(operator, path+"s", "The circuit was full", "connection refused", "Request 1 has not reached the provider", "by operator/olga")
}
