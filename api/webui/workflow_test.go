package webui

import (
	"fmt"
	"html"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// report sends a detector's signal for a SYN flood on the given addresses.
func (s *site) report(id string, targets ...string) {
	s.t.Helper()
	s.reportVector(id, attack.VectorSYNFlood, targets...)
}

func (s *site) reportVector(id string, vector attack.Vector, targets ...string) {
	s.t.Helper()
	one := attack.Signal{Source: "flowmon", AttackID: id, Seq: 1, Kind: attack.SignalStart, Vector: vector, BitsPerSecond: 2e9, Confidence: 1}
	for _, t := range targets {
		one.Targets = append(one.Targets, netip.MustParsePrefix(t+"/32"))
	}
	s.signal(one)
}

func (s *site) signal(one attack.Signal) {
	s.t.Helper()
	verdicts, err := s.cluster.Node("n1").Report(s.t.Context(), "detector/flowmon", []attack.Signal{one})
	if err != nil {
		s.t.Fatal(err)
	}
	s.attacks.Add(s.cluster.State(), &one, verdicts[0], time.Now(), incident.Facts{})
}

// submitForm loads a page and finds the form with the given action. It checks that each of the
// given texts appears above the form's end, and submits the form with its prefilled values and a
// reason. It returns the redirect location.
func (s *site) submitForm(who, page, action string, shown ...string) string {
	s.t.Helper()
	_, body, _ := s.do(who, http.MethodGet, page, nil)
	above, form, ok := strings.Cut(body, `method="post" action="`+action+`"`)
	if !ok {
		s.t.Fatalf("GET %s as %s has no form with action %s; body:\n%s", page, who, action, body)
	}
	form, _, _ = strings.Cut(form, "</form>")
	for _, words := range shown {
		if !strings.Contains(html.UnescapeString(above+form), words) {
			s.t.Errorf("form %s on %s: want %q above it", action, page, words)
		}
	}
	fields := formFields(form)
	if fields.Has("reason") && fields.Get("reason") == "" {
		fields.Set("reason", "test")
	}
	code, body, to := s.do(who, http.MethodPost, action, fields)
	if code != http.StatusSeeOther {
		s.t.Fatalf("POST %s from %s = %d, want 303; body:\n%s", action, page, code, body)
	}
	return to
}

// formFields returns the values that a browser would submit for the fields in the HTML before the
// first end of a form.
func formFields(form string) url.Values {
	form, _, _ = strings.Cut(form, "</form>")
	attribute := func(tag, name string) string {
		_, value, _ := strings.Cut(tag, " "+name+`="`)
		value, _, _ = strings.Cut(value, `"`)
		return html.UnescapeString(value)
	}
	fields := url.Values{}
	for _, tag := range regexp.MustCompile(`(?s)<input [^>]*>|<select .*?</select>`).FindAllString(form, -1) {
		name, kind := attribute(tag, "name"), attribute(tag, "type")
		if (kind == "radio" || kind == "checkbox") && !strings.Contains(tag, " checked") {
			continue
		}
		if option := regexp.MustCompile(`<option [^>]* selected>`).FindString(tag); option != "" {
			tag = option
		}
		fields.Add(name, attribute(tag, "value"))
	}
	return fields
}

// loadForm returns the fields of the form with the given action on a page.
func (s *site) loadForm(who, page, action string) url.Values {
	s.t.Helper()
	_, body, _ := s.do(who, http.MethodGet, page, nil)
	return formIn(s.t, body, action)
}

// formIn returns the fields of the form with the given action in a page's HTML.
func formIn(t testing.TB, body, action string) url.Values {
	t.Helper()
	_, form, ok := strings.Cut(body, `method="post" action="`+action+`"`)
	if !ok {
		t.Fatalf("the page has no form with action %s; body:\n%s", action, body)
	}
	return formFields(form)
}

// TestAlarmToApprovedRuleTakesThreeClicks checks that three clicks lead from the alarm to an
// approved rule, whether one customer is attacked or several, and that each form appears below a
// description of its effect. The approver starts on the home page or on the approvals page, to
// which alerts link.
func TestAlarmToApprovedRuleTakesThreeClicks(t *testing.T) {
	for name, attacked := range map[string]int{"one customer": 1, "several customers": 3} {
		for _, begins := range []string{"/", "/approvals"} {
			t.Run(name+" from "+begins, func(t *testing.T) {
				s := newSite(t)
				// Each attack hits the hosts .10 and .11, which form one /31. Starting a rule for
				// them needs approval under these safeguards.
				docs := []*pb.Document{{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: new(uint32(1))}}}}
				for i := range attacked {
					docs = append(docs, &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: fmt.Sprint("c", i), Name: fmt.Sprint("School ", i), Official: []string{fmt.Sprintf("198.51.%d.0/24", i)}}}})
				}
				if _, err := s.api.Inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "b", Reason: "test", Documents: docs}); err != nil {
					t.Fatal(err)
				}
				for i := range attacked {
					s.report(fmt.Sprint("a", i), fmt.Sprintf("198.51.%d.10", i), fmt.Sprintf("198.51.%d.11", i))
				}
				for i := 1; i <= attacked; i++ {
					_, body, _ := s.do("operator/olga", http.MethodGet, "/", nil)
					link := regexp.MustCompile(`<a class="b do" href="(/start[^"]*)"`).FindStringSubmatch(body)
					if link == nil {
						t.Fatalf("home page has no link to the start form:\n%s", body)
					}
					// The first click opens the preview.
					preview := html.UnescapeString(link[1])
					// The second click submits the start form.
					s.submitForm("operator/olga", preview, "/start", "This would act on", "10/31 proto")
					id := fmt.Sprint("M", i)
					if to := s.submitForm("approver/amir", begins, "/approvals/"+id+"/approve", "10/31 proto"); to != "/attacks/"+id {
						// The third click, on the approve button, must lead to the mitigation's
						// page.
						t.Errorf("approval redirects to %s, want /attacks/%s", to, id)
					}
					if m, err := s.api.Mitigations.Get(t.Context(), &pb.GetRequest{Id: id}); err != nil || m.GetMitigation().GetPhase() != "active" {
						t.Errorf("Get() after the approval = %v, %v; want phase active", m, err)
					}
				}
			})
		}
	}
}

// BenchmarkSearch measures searches by name and by address among 20,000 customers.
func BenchmarkSearch(b *testing.B) {
	s := newSite(b)
	docs := make([]inventory.Document, 20_000)
	for i := range docs {
		docs[i] = &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprint("institute-", i)), Name: fmt.Sprint("Institute ", i),
			Official: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{20, byte(i >> 8), byte(i), 0}), 24)},
		}
	}
	if _, err := s.cluster.Node("n1").Write(b.Context(), controller.Command{By: "admin/root", Reason: "test", Request: &decide.ApplyRequest{Documents: docs}}); err != nil {
		b.Fatal(err)
	}
	for _, query := range []string{"institute 19999", "nobody", "20.1.7.1", ""} {
		b.Run(query, func(b *testing.B) {
			for b.Loop() {
				if code, body, _ := s.do("viewer/vera", http.MethodGet, "/customers?"+url.Values{"q": {query}}.Encode(), nil); code != http.StatusOK {
					b.Fatalf("search = %d, want 200; body: %s", code, body)
				}
			}
		})
	}
}
