// The entry point of the bundle.

import "./styles/index.css";
import { render } from "preact";
import { App } from "./shell/app";
import { startRouter } from "./ui";
import { startTheme } from "./ui/theme";

startTheme();
startRouter();
render(<App />, document.body);
