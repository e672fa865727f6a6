package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// valueRange is an inclusive range of the values of a header field.
type valueRange struct{ lo, hi int32 }

// valueRanges is a list of disjoint ranges in ascending order.
type valueRanges []valueRange

func (s valueRanges) index(v uint16) int {
	return slices.IndexFunc(s, func(r valueRange) bool { return r.lo <= int32(v) && int32(v) <= r.hi })
}

// size returns the number of values in the ranges, and the number of FlowSpec operators that are
// needed to match them.
func (s valueRanges) size() (values, operators int) {
	for _, r := range s {
		values += int(r.hi-r.lo) + 1
		operators += min(int(r.hi-r.lo)+1, 2)
	}
	return values, operators
}

// mergeRanges sorts the ranges in place, and returns them with overlapping and adjacent ranges
// merged.
func mergeRanges(all []valueRange) (out valueRanges) {
	slices.SortFunc(all, func(a, b valueRange) int { return int(a.lo - b.lo) })
	for _, r := range all {
		if n := len(out) - 1; n >= 0 && r.lo <= out[n].hi+1 {
			out[n].hi = max(out[n].hi, r.hi)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// withoutSubset returns the values of s that are not in the given subset. Each range of the subset
// must lie within one range of s.
func (s valueRanges) withoutSubset(subset valueRanges) (out valueRanges) {
	for _, r := range s {
		for _, cut := range subset {
			if cut.lo >= r.lo && cut.hi <= r.hi {
				if cut.lo > r.lo {
					out = append(out, valueRange{r.lo, cut.lo - 1})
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

// withoutRange returns the values of s that are not in the given range.
func (s valueRanges) withoutRange(cut valueRange) (out valueRanges) {
	for _, r := range s {
		if r.lo < cut.lo {
			out = append(out, valueRange{r.lo, min(r.hi, cut.lo-1)})
		}
		if r.hi > cut.hi {
			out = append(out, valueRange{max(r.lo, cut.hi+1), r.hi})
		}
	}
	return out
}

// bin holds the totals of the excess and the baseline traffic that have one value of a header
// field.
type bin struct {
	value int32
	// gain is the bin's share of the excess, and cost is its share of the legitimate traffic.
	gain, cost float64
	// attack and usual are the numbers of observations in the excess and in the baseline.
	attack, usual float64
}

func (b *bin) add(o bin) {
	b.gain += o.gain
	b.cost += o.cost
	b.attack += o.attack
	b.usual += o.usual
}

// histogram holds one bin for each value that occurs, in ascending order of value.
type histogram []bin

func newHistogram(bins []bin) histogram {
	// Sorting packed integers is several times faster than sorting structs.
	order := make([]uint64, len(bins))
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

func (h histogram) sumWithin(s ...valueRange) (total bin) {
	for _, b := range h {
		if valueRanges(s).index(uint16(b.value)) >= 0 {
			total.add(b)
		}
	}
	return total
}

// selectionPenalties holds the amounts that selectBestRanges subtracts from the gain of a
// selection. All are in shares of the excess.
type selectionPenalties struct {
	cost  float64 // penalty for all legitimate traffic
	value float64 // penalty per value in a range
	span  float64 // penalty per range or single value
}

// selectBestRanges returns the subset of the allowed values that covers the most excess traffic
// after penalties, and fits into one FlowSpec component. It uses dynamic programming over the bins
// and the number of operators.
func (h histogram) selectBestRanges(allowed valueRanges, price selectionPenalties) valueRanges {
	type selection struct {
		score float64
		n     int
		spans [flowspec.MaxSafeValues]valueRange
	}
	begin := func(s selection, value int32, score float64) selection {
		s.spans[s.n] = valueRange{value, value}
		s.n++
		s.score += score
		return s
	}
	// closed[k] and open[k] are the best selections with at most k operators. In an open selection,
	// the last range extends to the current bin.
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
				open[k].score += step
				if closed[k-2].score+net-price.span > open[k].score {
					open[k] = begin(closed[k-2], b.value, net-price.span)
				}
				if open[k].score > closed[k].score {
					closed[k] = open[k]
					closed[k].spans[open[k].n-1].hi = b.value
				}
			}
			// A value that was seen only once or twice is probably part of a range, so it is not
			// selected on its own.
			if b.attack >= minSingleValueSamples && closed[k-1].score+net-price.span > closed[k].score {
				closed[k] = begin(closed[k-1], b.value, net-price.span)
			}
		}
	}
	s := closed[flowspec.MaxSafeValues]
	return s.spans[:s.n]
}

// peaks returns the few single values that together account for nearly all of the excess, or nil if
// there are no such values.
func (h histogram) peaks() valueRanges {
	var out valueRanges
	for _, b := range h {
		if b.attack >= minSingleValueSamples && b.gain >= minPeakShare {
			out = append(out, valueRange{b.value, b.value})
		}
	}
	if len(out) > flowspec.MaxSafeValues || h.sumWithin(out...).gain < minPeaksCoverage {
		return nil
	}
	return mergeRanges(out)
}

// padRanges widens each selected range on both sides, because the sampled extremes fall short of
// the true limits. The padding is rangePaddingGaps times the mean gap between independent samples.
// It stays within the allowed values, and stops before values that legitimate traffic uses. It
// modifies the slice selected.
func (h histogram) padRanges(selected, allowed valueRanges, independent float64) valueRanges {
	for i, r := range selected {
		margin := int32(rangePaddingGaps * float64(r.hi-r.lo) / max(h.sumWithin(r).gain*independent, minPaddingObservations))
		limit := allowed[allowed.index(uint16(r.lo))]
		wide := valueRange{max(r.lo-margin, limit.lo), min(r.hi+margin, limit.hi)}
		for _, b := range h {
			if b.usual > 0 && b.value < r.lo {
				wide.lo = max(wide.lo, b.value+1)
			} else if b.usual > 0 && b.value > r.hi {
				wide.hi = min(wide.hi, b.value-1)
			}
		}
		selected[i] = wide
	}
	return mergeRanges(selected)
}

// isSignificantSplit reports whether legitimate traffic is significantly more frequent in the removed
// traffic than in the kept traffic, according to a G-test.
func isSignificantSplit(kept, removed bin) bool {
	if removed.usual*kept.attack <= kept.usual*removed.attack {
		return false
	}
	entropy := func(a, b float64) float64 {
		if a <= 0 || b <= 0 {
			return 0
		}
		return a*math.Log1p(b/a) + b*math.Log1p(a/b)
	}
	return entropy(kept.attack+removed.attack, kept.usual+removed.usual)-entropy(kept.attack, kept.usual)-entropy(removed.attack, removed.usual) >= minCutLogLikelihood
}
