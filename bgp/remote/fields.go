package remote

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// baselineFields lists the protobuf fields of a set that every speaker version supports. The oldest
// speakers support exactly these, and do not report their supported fields.
const baselineFields = `
	Frame.protected Frame.official Frame.routers Frame.shortest_ipv4 Frame.shortest_ipv6
	Router.name Router.address Router.port Router.asn Router.group Router.carries Router.ipv4 Router.ipv6 Router.discard_ipv4
	Router.discard_ipv6 Router.max_routes Router.rules_per_second Router.password Router.ttl_security Router.multihop Router.unusable
	Route.kind Route.family Route.components Route.actions Route.key Route.med Route.not_after Route.groups Route.urgency
	Component.type Component.prefix Component.offset Component.ops Op.flags Op.value
	Action.type Action.asn Action.rate Action.continue Action.sample Action.dscp Action.target Action.address Action.copy
	RouteTarget.form RouteTarget.asn RouteTarget.address RouteTarget.local`

// fieldSet is a set of protobuf field names in the form "Message.field".
type fieldSet map[string]bool

func fieldName(f protoreflect.FieldDescriptor) string {
	return string(f.Parent().Name()) + "." + string(f.Name())
}

// nonBaselineFields returns the fields of Frame, Route and their nested messages that are not in
// baselineFields.
func nonBaselineFields() fieldSet {
	first, later := strings.Fields(baselineFields), fieldSet{}
	var walk func(protoreflect.MessageDescriptor)
	walk = func(m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if !slices.Contains(first, fieldName(f)) {
				later[fieldName(f)] = true
			}
			if f.Message() != nil {
				walk(f.Message())
			}
		}
	}
	walk((*speakerv1.Frame)(nil).ProtoReflect().Descriptor())
	walk((*speakerv1.Route)(nil).ProtoReflect().Descriptor())
	return later
}

// supportedExtensionFields returns the sorted names of the fields beyond baselineFields that a
// speaker of this version supports.
func supportedExtensionFields() []string { return slices.Sorted(maps.Keys(nonBaselineFields())) }

// unsupportedFields returns the protobuf fields that this version knows but a speaker does not. The
// argument lists the fields beyond baselineFields that the speaker has reported as supported.
func unsupportedFields(supported []string) fieldSet {
	unknown := nonBaselineFields()
	for _, f := range supported {
		delete(unknown, f)
	}
	return unknown
}

// clearFieldsIn clears the fields in s from m and from its nested messages. If out is not nil, it
// adds the names of the cleared fields to out.
func (s fieldSet) clearFieldsIn(m protoreflect.Message, out fieldSet) {
	if len(s) == 0 {
		return
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case s[fieldName(f)]:
			m.Clear(f)
			if out != nil {
				out[fieldName(f)] = true
			}
		case f.Message() != nil && f.IsList():
			for i := range v.List().Len() {
				s.clearFieldsIn(v.List().Get(i).Message(), out)
			}
		case f.Message() != nil:
			s.clearFieldsIn(v.Message(), out)
		}
		return true
	})
}

// stripFields clears the fields in s from m in place, and returns m.
func stripFields[M proto.Message](m M, s fieldSet) M {
	s.clearFieldsIn(m.ProtoReflect(), nil)
	return m
}

// unsupportedFieldsInUse returns the sorted names of the protobuf fields that have a value in the
// rule set but that the speaker does not support. It returns nil if h is nil.
func (h *hashedSet) unsupportedFieldsInUse() []string {
	if h == nil || len(h.unsupported) == 0 {
		return nil
	}
	found := fieldSet{}
	h.unsupported.clearFieldsIn(packFrame(&h.set).ProtoReflect(), found)
	for _, r := range h.set.Routes {
		h.unsupported.clearFieldsIn(packRoute(r).ProtoReflect(), found)
	}
	return slices.Sorted(maps.Keys(found))
}
