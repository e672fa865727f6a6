package collector

import (
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

func variedSamples() *flow.Samples {
	full := flow.Record{
		Time: noon.Add(time.Millisecond), Duration: time.Second, Source: netip.MustParseAddr("::ffff:192.0.2.1"),
		Destination: netip.MustParseAddr("2001:db8::1"), Protocol: 6, TCPFlags: 16, SourcePort: 443, DestinationPort: 50000, Fragment: 4,
		FragmentKnown: true, Packets: 1 << 33, Bytes: 1 << 40, Rate: 1000, Weight: 1.5, Status: flow.Dropped, Unknown: 8, LengthSlack: '\n',
		Exporter: router, Input: 70000, SourceAS: 65551,
	}
	return &flow.Samples{Records: []flow.Record{full, {Time: noon}}, From: noon, To: noon.Add(time.Minute), Silent: []string{"a\nb"}, Marked: true}
}

// TestSamplesSurviveBothEncodings checks that samples with every record field set are unchanged by
// a round trip through JSON and through the packed format, and that a truncated body is rejected.
func TestSamplesSurviveBothEncodings(t *testing.T) {
	want := variedSamples()
	for field, value := range reflect.ValueOf(want.Records[0]).Fields() {
		if value.IsZero() {
			t.Errorf("field %s is zero in variedSamples, want a value so that its encoding is tested", field.Name)
		}
	}
	for accept, wantType := range map[string]string{"": "application/json", packedMediaType: packedMediaType} {
		body, mediaType, err := encodeResponse(want, accept)
		if err != nil || mediaType != wantType {
			t.Fatalf("encodeResponse with Accept %q: media type = %q, error %v; want %q", accept, mediaType, err, wantType)
		}
		var got *flow.Samples
		if err := decodeResponse(body, mediaType, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("decodeResponse(%s) = %+v, %v; want %+v", mediaType, got, err, want)
		}
		if decodeResponse(body[:len(body)-1], mediaType, &got) == nil {
			t.Errorf("%s: decodeResponse of a truncated body succeeded, want an error", mediaType)
		}
	}
}

// FuzzPackedSamples checks that decoding an arbitrary packed response yields either samples or an
// error.
func FuzzPackedSamples(f *testing.F) {
	body, _, _ := encodeResponse(variedSamples(), packedMediaType)
	f.Add(body)
	f.Add([]byte("null\n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		var got *flow.Samples
		if err := decodeResponse(body, packedMediaType, &got); err == nil && got == nil {
			t.Error("decodeResponse returned nil samples and no error, want one of the two")
		}
	})
}
