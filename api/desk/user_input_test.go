package desk

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// TestAmbiguousInputNeedsConfirmation checks that forms warn about ambiguous rates, dates and
// matches, and that a match with an ambiguous semicolon starts only after the operator confirms it.
func TestAmbiguousInputNeedsConfirmation(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	// The semicolon makes two matches, although one may be meant. The rate may mean 8 or 8000 Mbps.
	fields := url.Values{"target": {"203.0.113.10"}, "match": {"proto 17; sport 123"}, "do": {"rate"}, "rate": {"8.000Mbps"}, "reason": {"test"}}
	s.checkPage("operator/olga", "/start?"+fields.Encode(), "I want separate rules", "proto 17 sport 123", "proto 17; or sport 123", "write 8000Mbps")
	if code, body, _ := s.do("operator/olga", http.MethodPost, "/start", fields); code != http.StatusConflict || !strings.Contains(body, "semicolon") {
		t.Errorf("POST /start without confirmation = %d, want 409 that mentions the semicolon; body: %s", code, body)
	}
	fields.Set("separate", "on")
	if code, body, _ := s.do("operator/olga", http.MethodPost, "/start", fields); code != http.StatusSeeOther {
		t.Errorf("POST /start with confirmation = %d, want 303; body: %s", code, body)
	}
	// With "or", the two matches are explicit and need no confirmation.
	fields.Set("match", "proto 17; or sport 123")
	s.checkPage("operator/olga", "/start?"+fields.Encode(), "!semicolon", "2 matches")
	exception := url.Values{"target": {"203.0.113.10"}, "match": {"proto udp dport 33001"}, "rate": {"8000"}, "end": {"tomorrow"}, "reason": {"test"}}
	checkText(t, s.outcomeOf("operator/olga", "/exceptions", exception), "write 8000Mbps", "not included")
}

// TestAlwaysTrueConditionNeedsConfirmation checks that a match with a condition that is always true
// is explained in the preview, and starts only after the operator confirms it.
func TestAlwaysTrueConditionNeedsConfirmation(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	// Every port differs from 53 or from 443.
	fields := url.Values{"target": {"203.0.113.10"}, "match": {"proto udp dport !=53|!=443"}, "do": {"discard"}, "reason": {"test"}}
	s.checkPage("operator/olga", "/start?"+fields.Encode(), "I want the rule to match every value", "to require all parts", "!semicolon")
	if code, body, _ := s.do("operator/olga", http.MethodPost, "/start", fields); code != http.StatusConflict || !strings.Contains(body, "always true") {
		t.Errorf("POST /start without confirmation = %d, want 409 that says \"always true\"; body: %s", code, body)
	}
	fields.Set("always_true", "on")
	if code, body, _ := s.do("operator/olga", http.MethodPost, "/start", fields); code != http.StatusSeeOther {
		t.Errorf("POST /start with confirmation = %d, want 303; body: %s", code, body)
	}
}

// TestAlwaysTrueExceptionNeedsConfirmation checks that an exception with a condition that is always
// true is stored only after the operator confirms it.
func TestAlwaysTrueExceptionNeedsConfirmation(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	// Every port differs from 53 or from 443.
	fields := url.Values{"target": {"203.0.113.10"}, "match": {"proto udp dport !=53|!=443"}, "rate": {"8Gbps"}, "end": {"6h"}, "reason": {"test"}}
	_, body, _ := s.do("operator/olga", http.MethodPost, "/exceptions", fields)
	checkText(t, pageText(body), "0 exceptions", "was refused", "match every value")
	fields.Set("always_true", "on")
	s.do("operator/olga", http.MethodPost, "/exceptions", fields)
	s.checkPage("operator/olga", "/exceptions", "1 exception")
}
