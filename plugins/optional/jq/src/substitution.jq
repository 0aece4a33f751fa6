# jaq's `sub` computes each replacement while it holds the text so far, and so keeps a copy of that text for each match.
# This one has the same results, but computes all pieces first.
def sub($re; f; $flags):
  # An array stands for several results of `f`, or for none.
  def replacement: [f] | if length == 1 and (.[0] | isarray | not) then .[0] end;
  def pieces:
    if $re | contains("<") then
      split_matches($re; $flags)[] | if isarray then capture_of_match | replacement end
    else
      # Without named groups, all matches have one replacement. Their objects would take most of the memory.
      split_($re; $flags) | .[0], (select(length > 1) | ({} | replacement) as $new | .[1:][] | $new, .)
    end;
  [pieces]
  | if max | isarray
    then reduce .[] as $piece (""; . + ($piece | if isarray then .[] end))
    else reduce .[] as $piece (""; . + $piece)
    end;

def gsub(re; f; flags): sub(re; f; "g" + flags);
def gsub(re; f): sub(re; f; "g");
