package webui

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// TestAmbiguousInputIsRefused checks that the forms refuse ambiguous matches, rates and dates, say
// how to write each meaning, and change nothing.
func TestAmbiguousInputIsRefused(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	valid := url.Values{
		"target": {"203.0.113.10"}, "match": {"proto udp dport 33001"}, "do": {"rate"}, "rate": {"8Mbps"}, "end": {"6h"}, "reason": {"test"},
	}
	for _, tt := range []struct{ path, field, value, want string }{
		{"/start", "match", "proto 17; sport 123", "proto 17; or sport 123"},
		{"/start", "match", "proto udp dport !=53|!=443", "holds for every value"},
		{"/start", "rate", "8.000Mbps", "8Mbps or 8000Mbps"},
		{"/exceptions", "match", "proto udp dport !=53|!=443", "holds for every value"},
		{"/exceptions", "rate", "8000", "8000bps or 8000Mbps"},
		{"/exceptions", "end", "tomorrow", "not included"},
	} {
		fields := maps.Clone(valid)
		fields.Set(tt.field, tt.value)
		if code, body, _ := s.do("operator/olga", http.MethodPost, tt.path, fields); code < 400 || !strings.Contains(body, tt.want) {
			t.Errorf("POST %s with %s %q = %d, want a refusal that says %q; body: %s", tt.path, tt.field, tt.value, code, tt.want, body)
		}
	}
	s.checkPage("operator/olga", "/exceptions", "0 exceptions")
	// With "or", the two matches are explicit.
	valid.Set("match", "proto 17; or sport 123")
	s.checkPage("operator/olga", "/start?"+valid.Encode(), "!semicolon", "2 matches")
}
