package netbox

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/importer"
)

type fields = map[string]any

func slugRef(slug string) fields { return fields{"id": 1, "name": strings.ToUpper(slug), "slug": slug} }

func statusField(status string) fields { return fields{"value": status, "label": status} }

func onInterface(device, name string) fields {
	return fields{"id": 9, "name": name, "device": fields{"id": 3, "name": device}}
}

// campus returns the objects of a NetBox with two customers.
func campus() map[string][]map[string]any {
	active := statusField("active")
	return map[string][]map[string]any{
		"tenancy/tenants": {
			{"name": "Uni A", "slug": "uni-a", "tags": []fields{slugRef("gold")}, "custom_fields": fields{"kind": "member"}, "group": slugRef("members")},
			{"name": "School B", "slug": "school-b", "group": slugRef("members")},
			{"name": "Operator", "slug": "operator", "group": slugRef("internal")},
		},
		"ipam/prefixes": {
			{"prefix": "203.0.113.0/24", "tenant": slugRef("uni-a"), "role": slugRef("customer"), "status": active},
			{"prefix": "192.0.2.0/24", "tenant": slugRef("school-b"), "role": slugRef("customer"), "status": active},
			{"prefix": "198.51.100.0/24", "tenant": nil, "role": slugRef("p2p"), "status": statusField("container")},
			{"prefix": "198.51.100.4/30", "tenant": slugRef("uni-a"), "role": slugRef("p2p"), "status": active},
			{"prefix": "10.0.0.0/8", "tenant": slugRef("uni-a"), "role": nil, "status": active, "vrf": fields{"id": 4, "name": "campus", "rd": "65001:4"}},
		},
		"ipam/ip-addresses": {
			{"address": "198.51.100.5/30", "tenant": nil, "status": active, "assigned_object_type": "dcim.interface", "assigned_object": onInterface("pe1", "xe-0/0/1")},
			{"address": "203.0.113.253/30", "tenant": nil, "status": active, "assigned_object_type": "dcim.interface", "assigned_object": onInterface("pe2", "xe-0/0/2")},
			{"address": "203.0.113.1/24", "tenant": nil, "status": active, "assigned_object_type": "dcim.interface", "assigned_object": onInterface("pe1", "irb.5")},
			{"address": "192.0.2.9/32", "tenant": slugRef("school-b"), "status": active, "assigned_object_type": "virtualization.vminterface", "assigned_object": fields{"name": "eth0"}},
		},
		"ipam/asns": {{"asn": 65010, "tenant": slugRef("uni-a")}},
	}
}

const campusDocuments = `kind: ProtectedBlock
name: nb-links
purpose: link-block
prefixes:
- 198.51.100.0/24
note: 'import-nb: links without a customer of their own'
---
kind: Customer
id: school-b
name: School B
official:
- 192.0.2.0/24
tags:
- import-nb
---
kind: Customer
id: uni-a
name: Uni A
official:
- 203.0.113.0/24
links:
- prefix: 198.51.100.4/30
  pe: pe1
  interface: xe-0/0/1
- prefix: 203.0.113.252/30
  pe: pe2
  interface: xe-0/0/2
tags:
- gold
- as65010
- import-nb
`

// importYAML imports from f as the command does, and returns the documents as YAML.
func importYAML(t *testing.T, f *fakeNetBox, choice Choice) (string, *importer.Collection, error) {
	t.Helper()
	c, err := Read(t.Context(), f.client(t, "0123456789abcdef"), "nb", choice)
	if err != nil {
		return "", nil, err
	}
	var b strings.Builder
	if err := manifest.Write(&b, c.Documents(nil).Documents...); err != nil {
		t.Fatal(err)
	}
	return b.String(), c, nil
}

// TestReadIsCompleteOrFailsOnServerFaults checks that Read returns either complete documents or an
// error if NetBox fails or its data changes during the import.
func TestReadIsCompleteOrFailsOnServerFaults(t *testing.T) {
	// A successful import must yield campusDocuments. The fake server returns two objects per page.
	for _, row := range []struct {
		name  string
		fault func(f *fakeNetBox)
		want  string // part of the error, or empty if the import must succeed
	}{
		{"none", func(*fakeNetBox) {}, ""},
		{"every third request fails", func(f *fakeNetBox) {
			f.before = func(call int, w http.ResponseWriter, _ *http.Request) bool {
				if call%3 == 0 {
					http.Error(w, "<html>Bad Gateway</html>", http.StatusBadGateway)
				}
				return call%3 == 0
			}
		}, ""},
		{"truncated responses", func(f *fakeNetBox) {
			f.before = func(call int, w http.ResponseWriter, _ *http.Request) bool {
				if call%4 == 0 {
					w.Write([]byte(`{"count": 3, "results": [{"id":`)) //nolint:errcheck // as the test wants it
				}
				return call%4 == 0
			}
		}, ""},
		{"half pages for a while", func(f *fakeNetBox) { f.halfPages = 5 }, ""},
		{"half pages for ever", func(f *fakeNetBox) { f.halfPages = 1000 }, "cannot get a consistent copy of tenancy/tenants: the pages contain fewer objects than NetBox reports"},
		{"down", func(f *fakeNetBox) {
			f.before = func(_ int, w http.ResponseWriter, _ *http.Request) bool {
				http.Error(w, "", http.StatusServiceUnavailable)
				return true
			}
		}, "NetBox returned an error for tenancy/tenants: 503"},
		{"one prefix is deleted and one added while pages are read", func(f *fakeNetBox) {
			f.objects["ipam/prefixes"] = append([]map[string]any{{"id": 0, "prefix": "198.18.0.0/24", "status": statusField("active")}}, f.objects["ipam/prefixes"]...)
			first := true
			f.before = func(_ int, _ http.ResponseWriter, r *http.Request) bool {
				if first && strings.Contains(r.URL.Path, "prefixes") && r.URL.Query().Get("offset") == "2" {
					first = false
					f.changePrefix("198.18.0.0/24", nil)
					f.objects["ipam/prefixes"] = append(f.objects["ipam/prefixes"], map[string]any{"id": 99, "prefix": "198.18.1.0/24", "status": statusField("active")})
				}
				return false
			}
		}, ""},
		{"a link gets its role while pages are read", func(f *fakeNetBox) {
			f.changePrefix("198.51.100.4/30", fields{"role": slugRef("customer")})
			first := true
			f.before = func(_ int, _ http.ResponseWriter, r *http.Request) bool {
				if first && strings.Contains(r.URL.Path, "prefixes") && r.URL.Query().Get("offset") == "4" {
					first = false
					f.changePrefix("198.51.100.4/30", fields{"role": slugRef("p2p")})
				}
				return false
			}
		}, ""},
		{"the prefix of a link is lost", func(f *fakeNetBox) {
			f.changePrefix("198.51.100.4/30", fields{"prefix": "198.18.0.0/15", "tenant": nil, "role": nil})
		}, ""},
		{"a page leads back", func(f *fakeNetBox) {
			f.before = func(_ int, w http.ResponseWriter, r *http.Request) bool {
				fmt.Fprintf(w, `{"count": 1, "results": [], "next": "http://x%s"}`, r.URL)
				return true
			}
		}, "the pagination loops back"},
		{"another program", func(f *fakeNetBox) {
			f.before = func(_ int, w http.ResponseWriter, _ *http.Request) bool {
				fmt.Fprint(w, "<html>Welcome</html>")
				return true
			}
		}, "not a NetBox API response"},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := newFakeNetBox(t, campus())
			row.fault(f)
			got, _, err := importYAML(t, f, Choice{})
			if row.want != "" {
				if err == nil || !strings.Contains(err.Error(), row.want) {
					t.Fatalf("Read() error = %v, want one containing %q", err, row.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			want := campusDocuments
			if row.name == "the prefix of a link is lost" {
				// The interface still has the address, but no tenant is named.
				want = strings.Replace(want, "- 198.51.100.0/24\n", "- 198.51.100.0/24\n- 198.51.100.4/30\n", 1)
				want = strings.Replace(want, "- prefix: 198.51.100.4/30\n  pe: pe1\n  interface: xe-0/0/1\n", "", 1)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("documents (-want +got):\n%s", diff)
			}
		})
	}
}

// TestSelectorsChooseTenantsAndPrefixes checks that selectors choose objects by their properties,
// and that ParseSelector rejects malformed selectors.
func TestSelectorsChooseTenantsAndPrefixes(t *testing.T) {
	choose := func(texts ...string) []Selector {
		var out []Selector
		for _, text := range texts {
			s, err := ParseSelector(text)
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, s)
		}
		return out
	}
	for _, row := range []struct {
		name   string
		choice Choice
		want   string // the official prefixes of each customer
	}{
		{"all", Choice{}, "school-b 192.0.2.0/24; uni-a 203.0.113.0/24"},
		{"a custom field", Choice{Customers: choose("cf.kind=member")}, "uni-a 203.0.113.0/24"},
		{"a tag and a group", Choice{Customers: choose("tag=gold,group=members")}, "uni-a 203.0.113.0/24"},
		{"either of two", Choice{Customers: choose("tag=gold", "tenant=school-b")}, "school-b 192.0.2.0/24; uni-a 203.0.113.0/24"},
		{"a VRF", Choice{Official: choose("role=customer", "vrf=campus")}, "school-b 192.0.2.0/24; uni-a 10.0.0.0/8 203.0.113.0/24"},
	} {
		t.Run(row.name, func(t *testing.T) {
			_, c, err := importYAML(t, newFakeNetBox(t, campus()), row.choice)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, id := range []string{"operator", "school-b", "uni-a"} {
				if c.Has(id) {
					got = append(got, id+" "+strings.Join(c.Customer(id).GetOfficial(), " "))
				}
			}
			if diff := cmp.Diff(row.want, strings.Join(got, "; ")); diff != "" {
				t.Errorf("official prefixes (-want +got):\n%s", diff)
			}
		})
	}
	for _, text := range []string{"", "role", "role=", "colour=red"} {
		if s, err := ParseSelector(text); err == nil {
			t.Errorf("ParseSelector(%q) = %v, want an error", text, s)
		}
	}
}

// TestPointToPointSizedPrefixesAreLinks checks that a prefix with only two host addresses is
// imported as a link, regardless of its role, and also on a virtual router.
func TestPointToPointSizedPrefixesAreLinks(t *testing.T) {
	objects := campus()
	active := statusField("active")
	objects["ipam/prefixes"] = append(objects["ipam/prefixes"],
		fields{"prefix": "198.18.0.0/30", "tenant": slugRef("uni-a"), "role": slugRef("customer-link"), "status": active},
		fields{"prefix": "198.18.0.4/31", "tenant": slugRef("uni-a"), "role": nil, "status": active})
	objects["ipam/ip-addresses"] = append(objects["ipam/ip-addresses"], fields{
		"address": "198.18.0.9/30", "tenant": slugRef("uni-a"), "status": active, "assigned_object_type": "virtualization.vminterface",
		"assigned_object": fields{"name": "ge-0/0/1", "virtual_machine": fields{"id": 1, "name": "vmx1"}},
	})
	_, c, err := importYAML(t, newFakeNetBox(t, objects), Choice{})
	if err != nil {
		t.Fatal(err)
	}
	var links []string
	for _, l := range c.Customer("uni-a").GetLinks() {
		links = append(links, strings.TrimSpace(l.GetPrefix()+" "+l.GetPe()))
	}
	if diff := cmp.Diff([]string{"198.18.0.0/30", "198.18.0.4/31", "198.18.0.8/30 vmx1", "198.51.100.4/30 pe1", "203.0.113.252/30 pe2"}, links); diff != "" {
		t.Errorf("links (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"203.0.113.0/24"}, c.Customer("uni-a").GetOfficial()); diff != "" {
		t.Errorf("official prefixes (-want +got):\n%s", diff)
	}
}

// TestTokenTypeSelectsAuthorizationScheme checks that both kinds of NetBox token are sent with the
// right authorization scheme, and that the error for a rejected token explains the requirements.
func TestTokenTypeSelectsAuthorizationScheme(t *testing.T) {
	f := newFakeNetBox(t, campus())
	for token, header := range map[string]string{
		"0123456789abcdef": "Token 0123456789abcdef", "Token 0123456789abcdef\n": "Token 0123456789abcdef",
		"nbt_key.secret": "Bearer nbt_key.secret", "Bearer nbt_key.secret": "Bearer nbt_key.secret",
	} {
		f.token = header
		if _, err := Read(t.Context(), f.client(t, token), "nb", Choice{}); err != nil {
			t.Errorf("Read with token %q: %v, want no error", token, err)
		}
	}
	if _, err := Read(t.Context(), f.client(t, "wrong"), "nb", Choice{}); err == nil || !strings.Contains(err.Error(), "Invalid v1 token (403 Forbidden); the token must be valid") {
		t.Errorf("Read with a wrong token: error %v, want NetBox's message followed by \"the token must be valid\"", err)
	}
}

// TestRedirectIsNotFollowed checks that the client sends no request to a redirect's target, and
// that New rejects invalid addresses.
func TestRedirectIsNotFollowed(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the redirect's target received a request, want none")
	}))
	defer other.Close()
	f := newFakeNetBox(t, campus())
	f.before = func(_ int, w http.ResponseWriter, r *http.Request) bool {
		http.Redirect(w, r, other.URL+r.URL.Path, http.StatusFound)
		return true
	}
	_, err := Read(t.Context(), f.client(t, "x"), "nb", Choice{})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "which is not followed") || f.calls != 1 {
		t.Errorf("got %d requests and error %v, want 1 request and InvalidArgument with \"which is not followed\"", f.calls, err)
	}
	for _, address := range []string{"", "ftp://netbox.example.net", "https://", "https://me:secret@netbox.example.net"} {
		if _, err := New(address, "", false); err == nil {
			t.Errorf("New(%q) succeeded, want an error", address)
		}
	}
}

// TestEndlessPaginationIsRejected checks that the import fails if NetBox keeps linking to a next
// page while the pages have no new objects, have more objects than announced, or announce too many.
func TestEndlessPaginationIsRejected(t *testing.T) {
	for want, body := range map[string]string{
		"has no new object":                `{"count": 3, "results": [], "next": "/?offset=%d"}`,
		"more objects than NetBox reports": `{"count": 3, "results": [{"id": %d}], "next": "/?offset=%[1]d"}`,
		"more than 500000 objects":         `{"count": 500001, "results": [{"id": %d}], "next": "/?offset=%[1]d"}`,
	} {
		f := newFakeNetBox(t, nil)
		f.before = func(call int, w http.ResponseWriter, _ *http.Request) bool {
			if call < 100 {
				fmt.Fprintf(w, body, call)
			}
			return true
		}
		if _, _, err := importYAML(t, f, Choice{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read() error = %v, want one containing %q", err, want)
		}
	}
}

// TestReadDetectsIPv6LinksAndCapacities checks that a tenant's /64 is imported as a link only if a
// custom field or its interfaces identify it as one, and that capacities are read from custom
// fields.
func TestReadDetectsIPv6LinksAndCapacities(t *testing.T) {
	// The /64 belongs to uni-a and has an address on each of a row's devices. The text want must
	// appear in the documents or the warnings, or after "wrong: " in the errors.
	const link = "- prefix: 2001:db8::/64"
	for _, tt := range []struct {
		name    string
		choice  Choice
		devices []string
		want    string
	}{
		{"selection field", Choice{Links: []Selector{{"cf.kind": "wan"}}}, nil, link},
		{"selector without a match", Choice{Links: []Selector{{"cf.kind": "wna"}}}, nil, "wrong: [--links cf.kind=wna: the selector matches no prefix"},
		{"two routers", Choice{}, []string{"pe1", "ce1"}, link},
		{"one router", Choice{}, []string{"pe1"}, "2001:db8::/64: this prefix is on an interface of pe1"},
		{"no hint", Choice{}, nil, "2001:db8::/64: this prefix is as small as a link"},
		{"default capacity field", Choice{}, nil, "capacity: 500Mbps"},
		{"chosen capacity field", Choice{Capacity: "cf.commit:kbps"}, nil, "capacity: 2Gbps"},
		{"capacity without a unit", Choice{Capacity: "cf.commit"}, nil, `wrong: [tenant Uni A: capacity "2000000" has no unit`},
		{"unknown capacity field", Choice{Capacity: "cf.speed"}, nil, "no such custom field"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			objects := campus()
			objects["tenancy/tenants"][0]["custom_fields"] = fields{"capacity_mbps": 500, "commit": 2000000}
			objects["ipam/prefixes"] = append(objects["ipam/prefixes"], fields{
				"prefix": "2001:db8::/64", "tenant": slugRef("uni-a"), "status": statusField("active"), "custom_fields": fields{"kind": fields{"value": "wan", "label": "WAN link"}},
			})
			for n, device := range tt.devices {
				objects["ipam/ip-addresses"] = append(objects["ipam/ip-addresses"], fields{
					"address": fmt.Sprintf("2001:db8::%d/64", n+1), "assigned_object_type": "dcim.interface", "assigned_object": onInterface(device, "wan"),
				})
			}
			docs, c, err := importYAML(t, newFakeNetBox(t, objects), tt.choice)
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(docs, c.Doubts, "wrong: ", c.Errors); !strings.Contains(got, tt.want) {
				t.Errorf("want %q in the result, got:\n%s", tt.want, got)
			}
		})
	}
}

// TestTokenNeedsTLSBeyondLoopback checks which addresses New accepts. It sends no request.
func TestTokenNeedsTLSBeyondLoopback(t *testing.T) {
	for _, tt := range []struct {
		address, token string
		allow, want    bool
	}{
		{"http://192.0.2.21:8000", "secret", false, false},
		{"HTTP://netbox.example.net", "secret", false, false},
		{"http://localhost.example.net", "secret", false, false},
		{"http://127.0.0.1.example.net", "secret", false, false},
		{"ftp://me:secret@netbox.example.net", "", false, false},
		{"http://192.0.2.21:8000", "secret", true, true},
		{"http://192.0.2.21:8000", "", false, true},
		{"netbox.example.net", "secret", false, true},
		{"http://localhost:8000/?token=secret", "secret", false, true},
		{"http://[::1]:8000", "secret", false, true},
	} {
		c, err := New(tt.address, tt.token, tt.allow)
		if (err == nil) != tt.want || strings.Contains(fmt.Sprint(c, err), "secret") {
			t.Errorf("New(%q, %q, %v) = %v, %v; want success %v, and no secret in either", tt.address, tt.token, tt.allow, c, err, tt.want)
		}
	}
}

// TestErrorsOmitTheToken checks servers that repeat the token in their answers.
func TestErrorsOmitTheToken(t *testing.T) {
	const token = "0123456789abcdef"
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	for name, answer := range map[string]http.HandlerFunc{
		"message": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"detail": "`+token+` has expired"}`, http.StatusForbidden)
		},
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, other.URL+"/login?token="+token, http.StatusFound)
		},
		"next page": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"count": 9, "results": [], "next": "://%s"}`, token)
		},
	} {
		f := newFakeNetBox(t, nil)
		f.before = func(_ int, w http.ResponseWriter, r *http.Request) bool {
			answer(w, r)
			return true
		}
		if _, err := Read(t.Context(), f.client(t, token), "nb", Choice{}); err == nil || strings.Contains(err.Error(), token) {
			t.Errorf("%s: Read() error = %v, want an error without the token", name, err)
		}
	}
}

// TestRedirectFromTLSToPlaintextIsRefused checks a redirect that keeps the host and the port.
func TestRedirectFromTLSToPlaintextIsRefused(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+r.Host+r.URL.Path, http.StatusFound)
	}))
	defer server.Close()
	c, err := New(server.URL, "secret", true)
	if err != nil {
		t.Fatal(err)
	}
	c.http.Transport = server.Client().Transport
	if _, err := Read(t.Context(), c, "nb", Choice{}); err == nil || !strings.Contains(err.Error(), "which is not followed") {
		t.Errorf("Read() error = %v, want one that the redirect is not followed", err)
	}
}
