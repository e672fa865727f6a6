package policy

import (
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/inventory"
)

// TestHashedNames: every change and every request has a name, which is part of what ace80b3 hashed already.
func TestHashedNames(t *testing.T) {
	t.Parallel()
	// Names are added here and never changed or removed.
	want := strings.Fields("PutDocument DeleteDocument PutMitigation EndMitigation PutAttack PutResult PutOrder PutLease PutFreeze EndFreeze " +
		"PutQuarantine EndQuarantine BeginAudit PutToken RevokeToken PutLevel PutMember RemoveMember MoveLeader PutUnborne EndUnborne NoteDifferences RevokeSignIns RevokeSignInsRequest " +
		"ApproveRequest RejectRequest CreateTokenRequest RevokeTokenRequest EscalateRequest ConvictRequest PardonRequest SignalRequest " +
		"StartRequest ExtendRequest WithdrawRequest WithdrawAllRequest ApplyRequest ExpireRequest RenewRequest LeaseRequest FreezeRequest " +
		"UnfreezeRequest FinalizeRequest JoinRequest RecordRequest RemoveRequest MoveLeaderRequest QuarantineRequest ReleaseRequest CanaryRequest ChangeRequest " +
		"RevokeCertificate RevokeCertificatesRequest NoteMailed MailedRequest NoteLinkDay PutLinks PutLinkPlan PutLinkBlock PutLetter " +
		"ReportLinksRequest PlanLinksRequest FilterLinksRequest QueueLettersRequest PutScrubberStatus ScrubberRequest PutException RemoveExceptionRequest")
	var names, types []string
	for typ, name := range hashedNames {
		names, types = append(names, name), append(types, typ.Elem().Name())
	}
	slices.Sort(want)
	slices.Sort(names)
	if diff := cmp.Diff(want, names); diff != "" {
		t.Errorf("names that are hashed (-want +got):\n%s", diff)
	}
	declared := append(receivers(t, "isChange"), receivers(t, "isRequest")...)
	slices.Sort(declared)
	slices.Sort(types)
	if diff := cmp.Diff(declared, types); diff != "" {
		t.Errorf("types in hashedNames (-declared +there):\n%s", diff)
	}
}

// receivers are the types of this package that have a method.
func receivers(t *testing.T, method string) []string {
	t.Helper()
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	var types []string
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), e.Name(), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil && f.Name.Name == method {
				types = append(types, f.Recv.List[0].Type.(*ast.StarExpr).X.(*ast.Ident).Name)
			}
		}
	}
	return types
}

// TestHashedFields: every field of a record and of a request is hashed, once, wherever it is kept.
func TestHashedFields(t *testing.T) {
	t.Parallel()
	seen := make(map[reflect.Type]bool)
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		switch kind := typ.Kind(); {
		case kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Array:
			check(typ.Elem())
			return
		case kind != reflect.Struct || seen[typ] || typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
			return
		}
		seen[typ] = true
		places, ok := hashedFields[typ]
		if !ok {
			t.Errorf("hashedFields has no line for %s", typ)
		}
		for i := range typ.NumField() {
			f := typ.Field(i)
			if !f.IsExported() || f.Tag.Get("json") == "-" {
				continue
			}
			n := 0
			for _, place := range places {
				if place.Index == i {
					n++
				}
			}
			if n != 1 {
				t.Errorf("%s.%s is hashed %d times", typ, f.Name, n)
			}
			check(f.Type)
		}
	}
	for _, r := range pinnedRecords() {
		check(reflect.TypeOf(r.value))
	}
	for typ := range hashedNames {
		if strings.HasSuffix(typ.Elem().Name(), "Request") {
			check(typ)
		}
	}
}

// fillPinned gives v a value that depends on nothing but the names that are hashed. Fields with a level stay zero.
func fillPinned(t *testing.T, v reflect.Value, path string) {
	t.Helper()
	sum := sha256.Sum256([]byte(path))
	n := 1 + binary.BigEndian.Uint64(sum[:])%100
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(int64(n)*1e7, 5).UTC()
		return
	case *netip.Addr:
		*p = netip.AddrFrom4([4]byte(sum[:4]))
		return
	case *netip.Prefix:
		*p = netip.PrefixFrom(netip.AddrFrom16([16]byte(sum[:16])), int(n)).Masked()
		return
	case *inventory.Document:
		c := &inventory.Customer{}
		fillPinned(t, reflect.ValueOf(c).Elem(), path)
		*p = c
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprintf("text <%d>", n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(n))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(n)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(float64(n) / 8)
	case reflect.Array:
		for i := range v.Len() {
			fillPinned(t, v.Index(i), fmt.Sprint(path, i))
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		for i := range v.Len() {
			fillPinned(t, v.Index(i), fmt.Sprint(path, i))
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillPinned(t, v.Elem(), path)
	case reflect.Struct:
		for _, f := range fieldsToFill(v.Type()) {
			fillPinned(t, v.Field(f.Index), path+"."+f.name)
		}
	default:
		t.Fatalf("no way to fill a %s", v.Type())
	}
}

type pinnedRecord struct {
	value  any
	digest string // as ace80b3 reckons it
}

func pinnedRecords() []pinnedRecord {
	return []pinnedRecord{
		{&MetaRecord{}, "a17e102d13ebdc8f"},
		{&RouteRecord{}, "5d53b66f5e28b9b1"},
		{&PutMitigation{}, "e21f432a941b1245"},
		{&PutAttack{}, "aa42d40607f18226"},
		{&PutResult{}, "290169410949902a"},
		{&PutOrder{}, "e3b3eb08fdc5cb8f"},
		{&PutFreeze{}, "bfaf43c61c528d5d"},
		{&PutQuarantine{}, "7810d26fbac4c1f4"},
		{&AuditRecord{}, "dc82ef278c6439ff"},
		{&PutToken{}, "bb0c56614b446be2"},
		{&PutMember{}, "8f99a212110dabeb"},
		{&PutQuarantinedRule{}, "fa42188348a88bbf"},
		{&inventory.Customer{}, "e64cda5463fb7331"},
		{&inventory.ProtectedBlock{}, "1d5ec7c1de38a4c1"},
		{&inventory.Router{}, "8f334c47bfee1fce"},
		{&inventory.Policy{}, "27a5856941ce4547"},
		{&inventory.Safeguards{}, "4536d4f35aa941ba"},
		{&inventory.Detector{}, "5534b0caef9f1e2b"},
	}
}

// TestRecordDigestsStay: nodes of two versions compare the digests of what they hold.
func TestRecordDigestsStay(t *testing.T) {
	t.Parallel()
	for _, r := range pinnedRecords() {
		v := reflect.ValueOf(r.value).Elem()
		fillPinned(t, v, "")
		if got := fmt.Sprintf("%.8x", sha256.Sum256(appendValue(nil, v))); got != r.digest {
			t.Errorf("%s: digest %s, want %s", v.Type(), got, r.digest)
		}
	}
}

// TestRequestDigestsStay: a write that is sent again may reach a node of another version. RenewRequest has no row: nobody sends it.
func TestRequestDigestsStay(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		request     Request
		empty, full string // as ace80b3 reckons them
	}{
		{&ApproveRequest{}, "3f96e423ac0a4c80", "bfe1f759d341948c"},
		{&RejectRequest{}, "c9a23149c3f1f70d", "b1155e158afeef3b"},
		{&CreateTokenRequest{}, "5403d3442104dba9", "eb3ef6381305d7bf"},
		{&RevokeTokenRequest{}, "84a94e3091a0c511", "4b71d8ec84c7142a"},
		{&EscalateRequest{}, "05b677e68ebdf144", "94c3238e52109a91"},
		{&QuarantineRuleRequest{}, "426abfe25ab55a79", "538bc21b39eeb896"},
		{&ReleaseRulesRequest{}, "5483d1cb73b438f2", "ebda376bf87c2d81"},
		{&SignalRequest{}, "35b5ac3e8d9fef21", "769052936c4d7ae8"},
		{&StartRequest{}, "71e2d9c85e81f13b", "72aa02ca0f2aa69f"},
		{&ExtendRequest{}, "e6a07f8baea00de4", "2ea52282e703b392"},
		{&WithdrawRequest{}, "2faad8368e37a8f0", "32265b07b4a099df"},
		{&WithdrawAllRequest{}, "00775382e84f5500", "b0c3a714e91df04c"},
		{&ApplyRequest{}, "950be2f9b533e68a", "b9bb9e1f58197da2"},
		{&ExpireRequest{}, "57b9dac27e7b4e3a", "57b9dac27e7b4e3a"},
		{&LeaseRequest{}, "9c143ec7f96849b1", "9c143ec7f96849b1"},
		{&FreezeRequest{}, "98fd06f649b41d89", "80de0101622b9ba7"},
		{&UnfreezeRequest{}, "25794ca256fc910a", "25794ca256fc910a"},
		{&FinalizeRequest{}, "32d54d3d61fac28e", "5e5fa183240f4f8a"},
		{&JoinRequest{}, "d7238f21098329c4", "3e5c08d999909de6"},
		{&RecordRequest{}, "c411ebe501dd1d0d", "ce63383aa272c19f"},
		{&RemoveRequest{}, "c38e5c4ac3b289b8", "01461281c1eabf68"},
		{&MoveLeaderRequest{}, "f3491f9168e1707c", "bd46cfa1ffb5c480"},
		{&QuarantineRequest{}, "683f5903c4c4b6b2", "000383224e702a16"},
		{&ReleaseRequest{}, "cdeaf26706ab4584", "1aece99c0bc68738"},
		{&CanaryRequest{}, "6cbc264bfaffb930", "0576e3f8ffda0542"},
	} {
		v := reflect.ValueOf(tt.request).Elem()
		empty, err := RequestDigest(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		fillPinned(t, v, "")
		full, err := RequestDigest(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]string{fmt.Sprintf("%.8x", empty), fmt.Sprintf("%.8x", full)}; got != [2]string{tt.empty, tt.full} {
			t.Errorf("%s: digests %s, want %s and %s", v.Type(), got, tt.empty, tt.full)
		}
	}
}

// fieldsToFill are the fields that were hashed from the first version on.
func fieldsToFill(t reflect.Type) []FieldPlace {
	return slices.DeleteFunc(slices.Clone(hashedFields[t]), func(f FieldPlace) bool { return f.level > 0 })
}

// TestLateFieldsChangeNoDigest: a field with a level counts only where there is something of it.
func TestLateFieldsChangeNoDigest(t *testing.T) {
	t.Parallel()
	type detector struct {
		Name string
		Note string `level:"3,Notes"`
	}
	later := placesOf(fieldOrder{detector{}, "Name"})
	for note, want := range map[string]string{"": `{"Name":"fnm"}`, "x": `{"Name":"fnm","Notes":"x"}`} {
		got, err := appendObject(nil, later, reflect.ValueOf(detector{"fnm", note}))
		if err != nil || string(got) != want {
			t.Errorf("note %q: %s, %v, want %s", note, got, err, want)
		}
	}
}

// TestPlacesOfFields: the fields of the first logs come first, as in their line, then those with a level, as in their struct.
func TestPlacesOfFields(t *testing.T) {
	t.Parallel()
	type good struct {
		Name, Weight string
		Left         string `json:"-"`
		Note         string `level:"3"`
		own          string
		Contact      string `level:"3,Person"`
	}
	want := []FieldPlace{{Number: 1, Index: 1, name: "Trust"}, {Number: 2, Index: 0, name: "Name"}, {Number: 3, Index: 3, name: "Note", level: 3}, {Number: 4, Index: 5, name: "Person", level: 3}}
	if got := placesOf(fieldOrder{good{own: ""}, "Trust=Weight Name"}); !slices.Equal(got, want) {
		t.Errorf("places %+v, want %+v", got, want)
	}
	for _, row := range []struct {
		name  string
		order fieldOrder
		want  string
	}{
		{"a field that went", fieldOrder{good{}, "Name Gone Weight"}, "has no field Gone: keep it, since old logs have it"}, // and those after it would move
		{"a new field without a level", fieldOrder{struct{ Name, Note string }{}, "Name"}, "Note has no valid level: write `level:\"5\"`"},
		{"a level that is no number", fieldOrder{struct {
			Note string `level:"new"`
		}{}, ""}, "Note has no valid level"},
		{"a level that had no new fields", fieldOrder{struct {
			Note string `level:"2"`
		}{}, ""}, "Note has no valid level"},
		{"a level that there is not yet", fieldOrder{struct {
			Note string `level:"99"`
		}{}, ""}, "a newer level has a line in policy/level.go first"},
		{"a new name that is empty", fieldOrder{struct {
			Note string `level:"3,"`
		}{}, ""}, "Note has no valid level"},
		{"a new field before old ones", fieldOrder{struct {
			Note string `level:"3"`
			Name string
		}{}, "Name"}, "Note is new: move it to the end of the struct"},
		{"a level for an old field", fieldOrder{struct {
			Name string `level:"3"`
		}{}, "Name"}, "Name is in the first logs: remove its level"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			defer func() {
				if said := fmt.Sprint(recover()); !strings.Contains(said, row.want) {
					t.Errorf("said %q, want %q", said, row.want)
				}
			}()
			placesOf(row.order)
		})
	}
}

// TestFieldsOfLevels: a level keeps the fields that it was released with, in their places. Until its release it takes new ones.
func TestFieldsOfLevels(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/released_fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")
	released := releasedLevels(t)
	var got []string
	for typ, places := range hashedFields {
		for _, f := range places {
			line := fmt.Sprintf("level %d: %s %d %s", f.level, typ, f.Number, f.name)
			if f.level > 0 && (released[f.level] || slices.Contains(want, line)) {
				got = append(got, line)
			}
		}
	}
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields by level (-want +got):\n%s\n"+
			"Nodes of a release stop at a field that they do not know, or that has another place. So a new field needs a level that no release "+
			"has, and stands behind all others. Only when a level is being released are its fields added to this test.", diff)
	}
}

// releasedLevels are the levels that a release writes: docs/compatibility.md names its version, and CHANGELOG.md says whether it is out.
func releasedLevels(t *testing.T) map[Level]bool {
	t.Helper()
	levels, err := os.ReadFile("../docs/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	changes, err := os.ReadFile("../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	released := make(map[Level]bool)
	for level := LevelRelease; level <= LevelMax; level++ {
		row := regexp.MustCompile(fmt.Sprintf(`(?m)^\| %d \| (\S+) \|`, level)).FindSubmatch(levels)
		if row == nil {
			t.Fatalf("docs/compatibility.md does not say which version writes level %d", level)
		}
		released[level] = !strings.Contains(string(changes), fmt.Sprintf("## [%s] - not released yet", row[1]))
	}
	return released
}

// TestLevelOfFields: a field with a level counts where it has a value, also within a list.
func TestLevelOfFields(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name  string
		value any
		want  Level
	}{
		{"not used", &Token{Name: "fnm"}, LevelFirst},
		{"used", &Token{Name: "fnm", Person: "alice"}, LevelRelease},
		{"in a list", []Token{{Name: "fnm"}, {Person: "alice"}}, LevelRelease},
		{"within a struct", PutToken{Token{Person: "alice"}}, LevelRelease},
	} {
		if got := levelOfFields(reflect.ValueOf(row.value)); got != row.want {
			t.Errorf("%s: level %d, want %d", row.name, got, row.want)
		}
	}
}
