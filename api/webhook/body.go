package webhook

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strconv"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// stringOrNonFinitePattern matches NaN and Infinity, which some libraries write although JSON does
// not allow them. It also matches whole JSON strings, so that these words are left alone inside
// strings.
const stringOrNonFinitePattern = `"(?:[^"\\]|\\.)*"|-?\bInfinity\b|\bNaN\b`

// parseBody parses a JSON request body leniently. It accepts a byte order mark, and converts bare
// NaN and Infinity values to strings.
func parseBody(data []byte) (any, error) {
	data = strict.DecodeUnicode(data)
	body, err := decodeJSON(data)
	if _, syntax := errors.AsType[*json.SyntaxError](err); syntax {
		quoted := regexp.MustCompile(stringOrNonFinitePattern).ReplaceAllFunc(data, func(word []byte) []byte {
			if word[0] == '"' {
				return word
			}
			return []byte(`"` + string(word) + `"`)
		})
		if mended, err := decodeJSON(quoted); err == nil {
			return mended, nil
		}
	}
	return body, err
}

func decodeJSON(data []byte) (any, error) {
	var body any
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(&body); err != nil {
		return nil, err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected data after the first JSON value")
	}
	return convertNumbers(body), nil
}

// convertNumbers replaces each json.Number in v with a float64, as CEL expects. Positive integers
// that a float64 cannot represent exactly become uint64, because senders use nanosecond timestamps
// as sequence numbers.
func convertNumbers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for key, item := range v {
			v[key] = convertNumbers(item)
		}
	case []any:
		for i, item := range v {
			v[i] = convertNumbers(item)
		}
	case json.Number:
		if n, err := strconv.ParseUint(string(v), 10, 64); err == nil && n > 1<<53 {
			return n
		}
		n, _ := v.Float64() // A number that is out of range becomes infinite.
		return n
	}
	return v
}
