//! A dialog that shows the server's plan of an action, and offers the action only with that plan.

import type { Action } from "../api/action";
import type { ApiResponse } from "../api/connection";
import { FormDialog, type Question } from "./FormDialog";
import { PlanList } from "./PlanList";
import { usePlan } from "./usePlan";

interface Props {
  title: string;
  about?: React.ReactNode;
  action: Action;
  close: () => void;
  done?: (answer: ApiResponse) => void;
}

export function PlannedDialog({ title, about, action, close, done }: Props) {
  const verdict = usePlan(action);
  const question: Question = {
    title,
    about,
    danger: true,
    preview: () => verdict?.plan && <PlanList plan={verdict.plan} />,
    make: () => (verdict?.plan ? action : (verdict?.errors[0]?.message ?? verdict?.unavailable ?? "Checking…")),
  };
  return <FormDialog question={question} close={close} done={done} />;
}
