# Puts `exec` before the last command of a shell line, for version 1 of the short form.
#
# A shell that waits for its last command would keep the stop signal from it. A line that this cannot follow stays as it is.
line:
let
  inherit (builtins)
    concatStringsSep
    elemAt
    isList
    match
    split
    stringLength
    substring
    ;

  # Quotes, escapes, substitutions and `>&` become as many underscores, so that each operator left is one of the line itself.
  opaque = "('[^']*'|\"([^\"\\\\]|\\\\.)*\"|\\\\.|[$][(][^()]*[)]|[$][{][^{}]*[}]|[<>]&)";
  blank = text: concatStringsSep "" (builtins.genList (_: "_") (stringLength text));
  masked = concatStringsSep "" (
    map (part: if isList part then blank (builtins.head part) else part) (split opaque line)
  );

  earlier = "(.*[;\n]|.*&&|.*[|][|])?[[:space:]]*";
  assignments = "([A-Za-z_][A-Za-z0-9_]*=[^[:space:];&|]*[[:blank:]]+)*";
  program = "[^=[:space:];&|<>]+";
  arguments = "([[:blank:]][^;&|\n]*)?[[:space:];]*";
  last = match "(${earlier}${assignments})(${program})${arguments}" masked;

  # Subshells, functions, comments, here-documents and traps.
  isScript = match ".*([(`]|<<|[[:space:]]#|trap[[:blank:]]).*" " ${masked}" != null;
  isPartOfShell =
    word:
    match "[.:!}]|[[]+|cd|command|done|echo|esac|eval|exec|exit|export|false|fi|kill|printf|pwd|read|set|source|test|time|true|type|ulimit|umask|unset|wait" word
    != null;
in
if last == null || isScript || isPartOfShell (elemAt last 3) then
  line
else
  let
    start = stringLength (builtins.head last);
  in
  "${substring 0 start line}exec ${substring start (stringLength line) line}"
