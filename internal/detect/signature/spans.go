package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// span is an inclusive range of a field's values.
type span struct{ lo, hi int32 }

// spans are ascending and disjoint.
type spans []span

func (s spans) index(v uint16) int {
	return slices.IndexFunc(s, func(r span) bool { return r.lo <= int32(v) && int32(v) <= r.hi })
}

// size returns the number of values, and of FlowSpec operators.
func (s spans) size() (values, operators int) {
	for _, r := range s {
		values += int(r.hi-r.lo) + 1
		operators += min(int(r.hi-r.lo)+1, 2)
	}
	return values, operators
}

// union merges spans that overlap or touch.
func union(all []span) (out spans) {
	slices.SortFunc(all, func(a, b span) int { return int(a.lo - b.lo) })
	for _, r := range all {
		if n := len(out) - 1; n >= 0 && r.lo <= out[n].hi+1 {
			out[n].hi = max(out[n].hi, r.hi)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// without returns the rest of s when a subset is removed.
func (s spans) without(subset spans) (out spans) {
	for _, r := range s {
		for _, cut := range subset {
			if cut.lo >= r.lo && cut.hi <= r.hi {
				if cut.lo > r.lo {
					out = append(out, span{r.lo, cut.lo - 1})
				}
				r.lo = cut.hi + 1
			}
		}
		if r.lo <= r.hi {
			out = append(out, r)
		}
	}
	return out
}

// minus returns s without the values of a span.
func (s spans) minus(cut span) (out spans) {
	for _, r := range s {
		if r.lo < cut.lo {
			out = append(out, span{r.lo, min(r.hi, cut.lo-1)})
		}
		if r.hi > cut.hi {
			out = append(out, span{max(r.lo, cut.hi+1), r.hi})
		}
	}
	return out
}

// bin is the traffic with one value of a field.
type bin struct {
	value         int32
	gain, cost    float64 // shares of the excess and of the legitimate traffic
	attack, usual float64 // observations
}

func (b *bin) add(o bin) {
	b.gain = b.gain + o.gain
	b.cost = b.cost + o.cost
	b.attack = b.attack + o.attack
	b.usual = b.usual + o.usual
}

// histogram has a bin for each value that occurs, in ascending order.
type histogram []bin

func newHistogram(bins []bin) histogram {
	order := make([]uint64, len(bins)) // integers sort several times faster than structs
	for i, b := range bins {
		order[i] = uint64(b.value)<<32 | uint64(i)
	}
	slices.Sort(order)
	var h histogram
	for _, o := range order {
		if b := bins[uint32(o)]; len(h) > 0 && h[len(h)-1].value == b.value {
			h[len(h)-1].add(b)
		} else {
			h = append(h, b)
		}
	}
	return h
}

func (h histogram) within(s ...span) (total bin) {
	for _, b := range h {
		if spans(s).index(uint16(b.value)) >= 0 {
			total.add(b)
		}
	}
	return total
}

// prices are what a selection of values pays, in shares of the excess.
type prices struct {
	cost  float64 // for all legitimate traffic
	value float64 // for each value in a range
	span  float64 // for each range or single value
}

// best returns the subset of allowed with the most gain after prices that fits in one FlowSpec component. It is a dynamic program over
// the bins and the number of operators used.
func (h histogram) best(allowed spans, price prices) spans {
	type selection struct {
		score float64
		n     int
		spans [flowspec.MaxSafeValues]span
	}
	begin := func(s selection, value int32, score float64) selection {
		s.spans[s.n] = span{value, value}
		s.n = s.n + 1
		s.score = s.score + score
		return s
	}
	// The best selections with at most k operators. The last range of an open one reaches the current bin.
	var closed, open [flowspec.MaxSafeValues + 1]selection
	segment := -1
	last := int32(0)
	for _, b := range h {
		net := b.gain - price.cost*b.cost
		step := net - price.value*float64(b.value-last)
		if i := allowed.index(uint16(b.value)); i != segment {
			segment = i
			step = math.Inf(-1)
		}
		last = b.value
		for k := flowspec.MaxSafeValues; k >= 1; k-- {
			if k >= 2 {
				if open[k].score += step; closed[k-2].score+net-price.span > open[k].score {
					open[k] = begin(closed[k-2], b.value, net-price.span)
				}
				if open[k].score > closed[k].score {
					closed[k] = open[k]
					closed[k].spans[open[k].n-1].hi = b.value
				}
			}
			// A value that was seen once or twice is more likely part of a range.
			if b.attack >= 3 && closed[k-1].score+net-price.span > closed[k].score {
				closed[k] = begin(closed[k-1], b.value, net-price.span)
			}
		}
	}
	s := closed[flowspec.MaxSafeValues]
	return s.spans[:s.n]
}

// peaks returns the few values that hold nearly all of the gain, if there are such.
func (h histogram) peaks() spans {
	var out spans
	for _, b := range h {
		if b.attack >= 3 && b.gain >= 0.02 {
			out = append(out, span{b.value, b.value})
		}
	}
	if len(out) > flowspec.MaxSafeValues || h.within(out...).gain < 0.98 {
		return nil
	}
	return union(out)
}

// pad widens ranges by five mean gaps between independent samples, whose extremes fall short of the true limits. It stops
// short of legitimate traffic.
func (h histogram) pad(selected, allowed spans, independent float64) spans {
	for i, r := range selected {
		margin := int32(5 * float64(r.hi-r.lo) / max(h.within(r).gain*independent, 2))
		limit := allowed[allowed.index(uint16(r.lo))]
		wide := span{max(r.lo-margin, limit.lo), min(r.hi+margin, limit.hi)}
		for _, b := range h {
			if b.usual > 0 && b.value < r.lo {
				wide.lo = max(wide.lo, b.value+1)
			} else if b.usual > 0 && b.value > r.hi {
				wide.hi = min(wide.hi, b.value-1)
			}
		}
		selected[i] = wide
	}
	return union(selected)
}

// significant reports whether legitimate traffic is more frequent in what a condition removes than in what it keeps, by a G-test.
// The threshold (p of about 0.00002) allows for the many conditions that are tried.
func significant(kept, removed bin) bool {
	if removed.usual*kept.attack <= kept.usual*removed.attack {
		return false
	}
	entropy := func(a, b float64) float64 {
		if a <= 0 || b <= 0 {
			return 0
		}
		return a*math.Log1p(b/a) + b*math.Log1p(a/b)
	}
	return entropy(kept.attack+removed.attack, kept.usual+removed.usual)-entropy(kept.attack, kept.usual)-entropy(removed.attack, removed.usual) >= 9
}
