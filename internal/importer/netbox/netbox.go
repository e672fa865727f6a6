// Package netbox imports customers from NetBox 4. Tenants become customers, and their prefixes
// become official prefixes or links, depending on their role. The subnets of router interfaces also
// become links, even if NetBox has no prefix for them.
//
// The "tidegate import" command calls Read with a Client and a Choice of selectors, and receives an
// importer.Collection.
package netbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Choice specifies which NetBox objects become customers, official prefixes and links. An empty
// field selects the default.
type Choice struct {
	// Customers selects tenants. The default is all tenants.
	Customers []Selector
	// Official selects tenants' official prefixes. The default is all prefixes that are neither
	// links nor in a VRF.
	Official []Selector
	// Links selects the prefixes that are links. The default is DefaultLinks.
	Links []Selector
	// Capacity names the tenant custom field that holds the capacity, as NAME or NAME:UNIT. The
	// default is "capacity", with or without a unit suffix such as "_mbps".
	Capacity string
}

// DefaultLinks returns the default link selectors, one for each role that is commonly used for
// links.
func DefaultLinks() []string {
	var out []string
	for _, role := range importer.LinkRoles() {
		out = append(out, "role="+role)
	}
	return out
}

// Selector matches the objects that have all of its properties. The keys are role, tag, status,
// vrf, group and tenant, whose values are slugs or names, and cf.NAME for a custom field.
type Selector map[string]string

// ParseSelector parses a selector of the form KEY=VALUE,KEY=VALUE.
func ParseSelector(text string) (Selector, error) {
	out := Selector{}
	for part := range strings.SplitSeq(text, ",") {
		key, value, ok := strings.Cut(strings.TrimSpace(part), "=")
		known := []string{"role", "tag", "status", "vrf", "group", "tenant"}
		validKey := slices.Contains(known, key) || strings.HasPrefix(key, "cf.")
		if !ok || value == "" || !validKey {
			return nil, &spelling.Error{
				Problem: fmt.Sprintf("%q is not a valid selector", part),
				Fix:     "write role=customer, or " + strings.Join(known[1:], ", ") + " or cf.NAME in place of role",
			}
		}
		out[key] = value
	}
	return out, nil
}

// String returns s in the format that ParseSelector accepts.
func (s Selector) String() string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(s)) {
		parts = append(parts, key+"="+s[key])
	}
	return strings.Join(parts, ",")
}

// ref is a nested reference to another NetBox object.
type ref struct {
	Name string `json:"name"`
	Slug string `json:"slug"`
}

// commonFields holds the fields that are decoded for every kind of NetBox object.
type commonFields struct {
	ID     int64      `json:"id"`
	Tenant *tenantRef `json:"tenant"`
	VRF    *ref       `json:"vrf"`
	Tags   []ref      `json:"tags"`
	// Custom holds the object's custom fields. They are kept as raw JSON, because the decoded form
	// would need many times the memory.
	Custom json.RawMessage `json:"custom_fields"`
	Status struct {
		Value string `json:"value"`
	} `json:"status"`
}

func (o commonFields) key() int64 { return o.ID }

// customFields decodes the object's custom fields and returns them by name. It returns nil if they
// cannot be decoded.
func (o commonFields) customFields() map[string]any {
	var out map[string]any
	d := json.NewDecoder(bytes.NewReader(o.Custom))
	d.UseNumber()
	if d.Decode(&out) != nil {
		return nil
	}
	return out
}

type tenant struct {
	commonFields
	ref
	Group *ref `json:"group"`
}

type prefix struct {
	commonFields
	Prefix string `json:"prefix"`
	Role   *ref   `json:"role"`
}

type address struct {
	commonFields
	Address  string `json:"address"`
	Type     string `json:"assigned_object_type"`
	Assigned *struct {
		Name    string `json:"name"`
		Device  *ref   `json:"device"`
		Machine *ref   `json:"virtual_machine"`
	} `json:"assigned_object"`
}

type autonomousSystem struct {
	commonFields
	ASN uint32 `json:"asn"`
}

// matchesAny reports whether any selector in the list matches the object o. The argument own holds
// the references that are specific to the object's kind, such as its role or group.
func matchesAny(list []Selector, o commonFields, own map[string]*ref) bool {
	is := func(r *ref, value string) bool {
		return r != nil && (strings.EqualFold(r.Slug, value) || strings.EqualFold(r.Name, value))
	}
	return slices.ContainsFunc(list, func(s Selector) bool {
		for key, value := range s {
			field, custom := strings.CutPrefix(key, "cf.")
			var ok bool
			switch {
			case custom:
				ok = customFieldMatches(o.customFields()[field], value)
			case key == "tag":
				ok = slices.ContainsFunc(o.Tags, func(t ref) bool { return is(&t, value) })
			case key == "status":
				ok = strings.EqualFold(o.Status.Value, value)
			case key == "vrf":
				ok = is(o.VRF, value)
			case key == "tenant" && own[key] == nil:
				ok = o.Tenant != nil && is(&o.Tenant.ref, value)
			default:
				ok = is(own[key], value)
			}
			if !ok {
				return false
			}
		}
		return true
	})
}

// customFieldMatches reports whether the custom field v equals or contains value, ignoring case. v
// may be a string, a number, a boolean, a list, a named object, or a selection, which has a value
// and a label since NetBox 4.7.
func customFieldMatches(v any, value string) bool {
	switch v := v.(type) {
	case nil:
		return false
	case []any:
		return slices.ContainsFunc(v, func(one any) bool { return customFieldMatches(one, value) })
	case map[string]any:
		return customFieldMatches([]any{v["value"], v["label"], v["name"], v["slug"]}, value)
	}
	return strings.EqualFold(fmt.Sprint(v), value)
}

// reader converts NetBox objects into an importer.Collection, and keeps counts for the summary
// warnings.
type reader struct {
	*importer.Collection
	choice      Choice
	sharedSlugs map[string]bool      // slugs that several tenants have
	ids         map[tenantKey]string // customer IDs of the selected tenants
	official    bart.Table[string]
	roles       map[string]int // number of official prefixes by role
	// linksBySize counts, by role, the prefixes that were classified as links because of their
	// size.
	linksBySize map[string]int
	skipped     map[string]int // number of skipped prefixes by reason
	addresses   map[netip.Prefix]int
	// devices lists the devices that have an interface in each subnet.
	devices map[netip.Prefix][]string
}

// Read fetches the tenants, prefixes, IP addresses and AS numbers from NetBox, and returns them as
// a Collection for the named source.
func Read(ctx context.Context, c *Client, source string, choice Choice) (*importer.Collection, error) {
	tenants, err := listAll[tenant](ctx, c, "tenancy/tenants")
	if err != nil {
		return nil, err
	}
	prefixes, err := listAll[prefix](ctx, c, "ipam/prefixes")
	if err != nil {
		return nil, err
	}
	addresses, err := listAll[address](ctx, c, "ipam/ip-addresses")
	if err != nil {
		return nil, err
	}
	r := &reader{Collection: importer.New(source, "official", "links", "tags", "capacity"), choice: choice, roles: map[string]int{}, linksBySize: map[string]int{}, skipped: map[string]int{}, addresses: map[netip.Prefix]int{}}
	systems, err := listAll[autonomousSystem](ctx, c, "ipam/asns")
	if status.Code(err) == codes.Unavailable {
		return nil, err
	}
	if err != nil {
		r.Warnf("", "cannot read the customers' AS numbers: %v", err)
	}
	r.validateLinkSelectors(prefixes)
	if len(r.choice.Links) == 0 {
		for _, s := range DefaultLinks() {
			one, _ := ParseSelector(s) // The default selectors are valid.
			r.choice.Links = append(r.choice.Links, one)
		}
	}
	byID := r.assignCustomerIDs(tenants, prefixes, addresses)
	ends := r.collectInterfaceAddresses(addresses)
	for _, p := range prefixes {
		r.classifyPrefix(p)
	}
	r.addInterfaceLinks(ends)
	r.readCapacities(tenants)
	for id, t := range byID {
		if !r.Has(id) {
			continue
		}
		n := r.Customer(id)
		n.Name = strings.Join(strings.Fields(t.Name), " ")
		for _, tag := range t.Tags {
			if inventory.IsName(tag.Slug) {
				n.Tags = append(n.Tags, tag.Slug)
			}
		}
	}
	for _, s := range systems {
		if id := r.customerOf(s.Tenant); r.Has(id) {
			r.Customer(id).Tags = append(r.Customer(id).GetTags(), importer.ASTag(s.ASN))
		}
	}
	r.addSummaryWarnings()
	return r.Collection, nil
}

// validateLinkSelectors records an error for each user-supplied link selector that matches no
// prefix. The links that it was meant to match would otherwise become official prefixes.
func (r *reader) validateLinkSelectors(all []prefix) {
	for _, s := range r.choice.Links {
		if !slices.ContainsFunc(all, func(p prefix) bool { return matchesAny([]Selector{s}, p.commonFields, map[string]*ref{"role": p.Role}) }) {
			r.Errorf("--links "+s.String(), "the selector matches no prefix, so links could become official prefixes; correct or remove it")
		}
	}
}

// readCapacities sets each customer's capacity from its tenant's custom field. An invalid value is
// an error if the user named the field, and a warning otherwise.
func (r *reader) readCapacities(all []tenant) {
	titles, complain := []string{"capacity", "capacity_bps", "capacity_kbps", "capacity_mbps", "capacity_gbps"}, func(place, format string, args ...any) {
		r.Guessf(importer.SkippedValues, place, format, args...)
	}
	if r.choice.Capacity != "" {
		titles, complain = []string{r.choice.Capacity}, r.Errorf
	}
	exists := false
	for _, t := range all {
		id, fields := r.ids[r.keyOf(t.ID, t.Slug)], t.customFields()
		for _, title := range titles {
			name, _, _ := strings.Cut(strings.TrimPrefix(title, "cf."), ":")
			value, has := fields[name]
			if selection, ok := value.(map[string]any); ok {
				value = selection["value"]
			}
			exists = exists || has
			if value == nil || value == "" || !r.Has(id) {
				continue
			}
			var mark importer.DecimalMark
			if _, typed := value.(string); !typed {
				mark = "." // JSON numbers always use a decimal point.
			}
			if rate, err := importer.ParseCapacity(fmt.Sprint(value), title, mark); err != nil {
				complain("tenant "+t.Name, "%v, or set --capacity cf.%s:UNIT", err, name)
			} else if rate > 0 {
				r.Customer(id).Capacity = userinput.UnambiguousRate(rate.String())
			}
		}
	}
	if !exists && r.choice.Capacity != "" {
		r.Errorf("--capacity "+r.choice.Capacity, "tenants have no such custom field; write its name as cf.NAME")
	}
}

// parsePrefix parses a NetBox prefix or address, which always includes a prefix length. It records
// an error if text is invalid.
func (r *reader) parsePrefix(text, place string) (netip.Prefix, bool) {
	p, err := spelling.Prefix(text)
	if err != nil {
		r.Errorf(place, "%v", err)
	}
	return p, err == nil
}

// inCustomerRoutingTable reports whether the object o is in the global routing table, or in a VRF
// that is named in one of the selectors for official prefixes.
func (r *reader) inCustomerRoutingTable(o commonFields) bool {
	return o.VRF == nil || slices.ContainsFunc(r.choice.Official, func(s Selector) bool {
		return strings.EqualFold(s["vrf"], o.VRF.Name) && s["vrf"] != ""
	})
}

// classifyPrefix adds a NetBox prefix as a protected block, a link or an official prefix, or counts
// it as skipped.
func (r *reader) classifyPrefix(o prefix) {
	place := "prefix " + o.Prefix
	p, ok := r.parsePrefix(o.Prefix, place)
	if !ok {
		return
	}
	customer, own := "", map[string]*ref{"role": o.Role}
	if r.inCustomerRoutingTable(o.commonFields) {
		customer = r.customerOf(o.Tenant)
	}
	role := "(none)"
	if o.Role != nil {
		role = o.Role.Slug
	}
	privateInVRF := !r.inCustomerRoutingTable(o.commonFields) && p.Addr().IsPrivate()
	switch {
	case matchesAny(r.choice.Links, o.commonFields, own) && (o.Status.Value == "container" || !importer.IsNoWiderThan(p, 24, 48)):
		r.ProtectLinkSpace(p) // The prefix is a pool from which links are allocated.
	case matchesAny(r.choice.Links, o.commonFields, own):
		r.AddLink(customer, p, &pb.Link{}, place)
	case importer.IsLinkSized(p) && !matchesAny(r.choice.Official, o.commonFields, own) && !privateInVRF:
		// The subnet fits only two routers, so it is a link regardless of its role.
		r.AddLink(customer, p, &pb.Link{}, place)
		r.linksBySize[role]++
		// An address on a router's interface confirms the guess.
		if customer != "" && len(r.devices[p]) == 0 {
			r.GuessPrefixf(importer.SmallLinks, p, place, "this prefix of %s is treated as a link because of its size, so no rule applies to it; "+
				"if it is an official prefix, select it with --official", customer)
		}
	case len(r.choice.Official) > 0 && !matchesAny(r.choice.Official, o.commonFields, own):
		r.skipped["not selected as official prefixes"]++
	case !r.inCustomerRoutingTable(o.commonFields):
		r.skipped["in a VRF"]++
	case customer == "":
		r.skipped["without a customer"]++
	case o.Status.Value != "active":
		r.skipped["with the status "+o.Status.Value]++
	case r.connectsTwoDevices(p) && !matchesAny(r.choice.Official, o.commonFields, own):
		r.AddLink(customer, p, &pb.Link{}, place)
		r.GuessPrefixf(importer.SmallLinks, p, place, "this prefix connects %s and is treated as a link, so no rule applies to it; "+
			"if it is an official prefix, select it with --official", strings.Join(r.devices[p], " and "))
	default:
		if !matchesAny(r.choice.Official, o.commonFields, own) {
			r.guessIfLinkLike(p, place)
		}
		r.AddOfficial(customer, p, place)
		r.official.Insert(p.Masked(), customer)
		r.roles[role]++
	}
}

// guessIfLinkLike records a guess if the official prefix p could also be a link.
func (r *reader) guessIfLinkLike(p netip.Prefix, place string) {
	switch {
	case len(r.devices[p]) > 0 && !importer.IsLinkSized(p):
		r.GuessPrefixf(importer.SmallOfficial, p, place, "this prefix is on an interface of %s and is treated as an official prefix; "+
			"if it is a link, give it a role such as p2p", r.devices[p][0])
	case importer.IsNoWiderThan(p, 29, 64) && !p.IsSingleIP():
		r.GuessPrefixf(importer.SmallOfficial, p, place,
			"this prefix is as small as a link and is treated as an official prefix; if it is a link, select it with --links")
	}
}

// connectsTwoDevices reports whether subnet p has exactly two addresses, on interfaces of different
// devices.
func (r *reader) connectsTwoDevices(p netip.Prefix) bool {
	d := r.devices[p]
	return r.addresses[p] == 2 && len(d) == 2 && d[0] != d[1]
}

// interfaceAddress is the address of an interface in a subnet that is small enough to be a link.
type interfaceAddress struct {
	netip.Prefix
	*address
}

// device returns the name of the device or virtual machine to which the address is assigned, or an
// empty string.
func (a *address) device() string {
	if a.Assigned == nil {
		return ""
	}
	return cmp.Or(a.Assigned.Device, a.Assigned.Machine, &ref{}).Name
}

// collectInterfaceAddresses counts the addresses in each subnet, and returns the sorted interface
// addresses that may be one end of a link.
func (r *reader) collectInterfaceAddresses(all []address) []interfaceAddress {
	r.devices = map[netip.Prefix][]string{}
	var ends []interfaceAddress
	for i := range all {
		o := &all[i]
		if p, ok := r.parsePrefix(o.Address, "address "+o.Address); ok && !p.IsSingleIP() {
			r.addresses[p.Masked()]++
			onDevice := o.Type == "dcim.interface" && importer.IsNoWiderThan(p, 29, 64)
			// A virtual machine may also be a router, but its wider subnets are server networks.
			onVirtualMachine := o.Type == "virtualization.vminterface" && importer.IsNoWiderThan(p, 30, 126)
			if onDevice || onVirtualMachine {
				ends = append(ends, interfaceAddress{p, o})
				r.devices[p.Masked()] = append(r.devices[p.Masked()], o.device())
			}
		}
	}
	// Sort by address, so that repeated imports choose the same router for a link.
	slices.SortFunc(ends, func(a, b interfaceAddress) int { return a.Addr().Compare(b.Addr()) })
	return ends
}

// addInterfaceLinks adds the subnets of the given interface addresses as links. A subnet with room
// for only two addresses is always a link. A wider subnet may instead be a customer network that
// contains the router. If such a subnet lies inside an official prefix, it is therefore a link only
// if it is not that prefix itself and NetBox lists at most two addresses in it.
func (r *reader) addInterfaceLinks(ends []interfaceAddress) {
	for _, e := range ends {
		subnet := e.Masked()
		l := &pb.Link{}
		place := "address " + e.Address
		if e.Assigned != nil {
			l.Pe = e.device()
			l.Interface = e.Assigned.Name
			place += fmt.Sprintf(" of %s %s", l.GetPe(), l.GetInterface())
		}
		around, owner, inside := r.official.LookupPrefixLPM(subnet)
		if inside && !importer.IsNoWiderThan(subnet, 30, 126) {
			switch {
			case around == subnet:
				continue
			case r.addresses[subnet] > 2:
				r.Guessf(importer.SmallOfficial, place, "%s lies in an official prefix of %s and has more than two addresses, so it is not treated as a link; "+
					"if it is one, give its prefix a link role", subnet, owner)
				continue
			}
			r.GuessPrefixf(importer.SmallLinks, subnet, place, "%s lies in an official prefix of %s and is treated as a link, so no rule applies to it; "+
				"if it is not a link, add a prefix for it with its role and tenant", subnet, owner)
		}
		customer := ""
		if r.inCustomerRoutingTable(e.commonFields) {
			customer = r.customerOf(e.Tenant)
			if customer == "" {
				customer = owner
			}
		}
		r.AddLink(customer, subnet, l, place)
	}
}

// addSummaryWarnings adds warnings that summarize how the prefixes were classified, for the
// operator to check.
func (r *reader) addSummaryWarnings() {
	counts := func(m map[string]int) string {
		var out []string
		for _, k := range slices.Sorted(maps.Keys(m)) {
			out = append(out, fmt.Sprintf("%d %s", m[k], k))
		}
		return strings.Join(out, ", ")
	}
	if len(r.roles) > 0 {
		r.Warnf("", "prefixes treated as official prefixes, by role: %s; select others with --official", counts(r.roles))
	}
	if len(r.linksBySize) > 0 {
		r.Warnf("", "prefixes treated as links because they hold only two addresses, by role: %s; "+
			"if one is an official prefix, select it with --official", counts(r.linksBySize))
	}
	if len(r.skipped) > 0 {
		r.Warnf("", "prefixes not imported: %s", counts(r.skipped))
	}
}
